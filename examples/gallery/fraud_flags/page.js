// Draws the score of each recent payment, in a color for each version of the model.

function draw({ threshold, scores }) {
  if (!scores.length) return [];
  const versions = [...new Set(scores.map(scored => scored.model))];
  const risks = scores.filter(scored => scored.score > threshold);
  const label = `${risks.length} of the last ${scores.length} payments have a score above ${threshold}`;
  const chart = plot(label, { x: [-scores.length, 0], y: [0, 1], width: 800, height: 420 }, (x, y) => [
    svg("line", { x1: x(-scores.length), x2: x(0), y1: y(threshold), y2: y(threshold), stroke: "var(--bad)", "stroke-dasharray": 4 }),
    scores.map(({ score, model }, at) => svg("circle", {
      cx: x(at - scores.length), cy: y(score), r: score > threshold ? 4 : 2, fill: color(versions.indexOf(model)), opacity: 0.7,
    })),
  ]);
  const count = (list, version) => list.filter(scored => scored.model === version).length;
  return [
    card(label, "wide", chart),
    card("Newest risks", "narrow", table(["payment", "score"], risks.slice(-12).reverse().map(risk => [String(risk.payment), risk.score]))),
    card("Models", "", table(["version", "payments", "risks"], versions.map(version => [version, count(scores, version), count(risks, version)]))),
  ];
}
