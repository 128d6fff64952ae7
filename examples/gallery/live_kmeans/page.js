// Draws a map with the newest pickups in the colors of their zones. Older ones fade.

function draw({ model, pickups }) {
  if (!model?.centers.length) return [];
  const label = `The last ${pickups.length} pickups, in km from the center`;
  const map = plot(label, { x: [-12, 12], y: [-8, 8], width: 800, height: 540 }, (x, y) => [
    pickups.map(({ zone, position_km: [east, north] }, at) => svg("circle", {
      cx: x(east), cy: y(north), r: 3, fill: zone === null ? "var(--dim)" : color(zone), opacity: 0.15 + 0.7 * at / pickups.length,
    })),
    model.centers.map(([east, north], zone) => [
      svg("circle", { cx: x(east), cy: y(north), r: 12, fill: "var(--line)", stroke: color(zone), "stroke-width": 3 }),
      svg("text", { x: x(east), y: y(north) + 4, "text-anchor": "middle" }, String(zone)),
    ]),
  ]);
  const rows = model.centers.map((center, zone) => [String(zone), ...center, model.weights[zone]]);
  return [card(label, "wide", map), card("Hot spots", "narrow", table(["zone", "east", "north", "weight"], rows))];
}
