// Draws the newest readings with their scores, and lists the newest anomalies.

const DETAILS = {
  outlier: ({ celsius, expected }) => `${short(celsius)} °C instead of ${expected} °C`,
  unusual: ({ celsius, watts }) => `${watts} W at ${short(celsius)} °C`,
  drift: ({ direction }) => direction === "up" ? "gets warmer" : "gets colder",
  silent: () => "no reading for 30 s",
};

function draw({ readings, anomalies, celsius, watts, unusual }) {
  const within = ({ start, end }, value) => Math.min(Math.max(value, start), end);
  const axes = { x: [celsius.start, celsius.end], y: [watts.start, watts.end], width: 800, height: 560 };
  const scatter = plot("Watts over degrees Celsius", axes, (x, y) => readings.map(([sensor, degrees, power, score]) => {
    const look = score > unusual ? { r: 6, fill: "var(--bad)" } : { r: 2.5, fill: color(0), opacity: 0.5 };
    return svg("circle", { cx: x(within(celsius, degrees)), cy: y(within(watts, power)), ...look }, svg("title", {}, `${sensor}: ${short(score)}`));
  }));
  const rows = anomalies.toReversed().map(([sensor, anomaly]) => [sensor, anomaly.kind, DETAILS[anomaly.kind](anomaly)]);
  return [
    card("The newest readings: watts over °C", "wide", html("p", { class: "dim" }, `Large red points have a score above ${unusual} for their own freezer.`), scatter),
    card("The newest anomalies", "narrow", table(["sensor", "kind", "details"], rows)),
  ];
}
