// Draws each ring as a tree around its centre.

const SHAPES = {
  account: (x, y) => svg("circle", { cx: x, cy: y, r: 6, fill: color(0) }),
  device: (x, y) => svg("rect", { x: x - 7, y: y - 7, width: 14, height: 14, rx: 2, fill: color(4) }),
  card: (x, y) => svg("path", { d: `M${x} ${y - 9}l9 9l-9 9l-9 -9z`, fill: color(1) }),
};

// Returns the vertices with coordinates. The leaves are evenly spaced on an ellipse.
function layOut(links) {
  const vertices = new Map();
  for (const ends of links.toSorted()) {
    const [one, other] = ends.map(([kind, id]) => {
      if (!vertices.has(kind + id)) vertices.set(kind + id, { kind, id, neighbours: [] });
      return vertices.get(kind + id);
    });
    one.neighbours.push(other);
    other.neighbours.push(one);
  }
  const children = (vertex, parent) => vertex.neighbours.filter(neighbour => neighbour !== parent);
  const height = (vertex, parent) => Math.max(0, ...children(vertex, parent).map(child => 1 + height(child, vertex)));
  const leaves = (vertex, parent) => children(vertex, parent).reduce((sum, child) => sum + leaves(child, vertex), 0) || 1;
  const centre = [...vertices.values()].reduce((best, vertex) => height(vertex) < height(best) ? vertex : best);
  const turn = 2 * Math.PI / leaves(centre);
  (function place(vertex, parent, radius, from) {
    const angle = (from + leaves(vertex, parent) / 2) * turn - Math.PI / 2;
    Object.assign(vertex, { parent, x: 190 + 165 * radius * Math.cos(angle), y: 130 + 115 * radius * Math.sin(angle) });
    for (const child of children(vertex, parent)) {
      place(child, vertex, radius + (1 - radius) / (1 + height(child, vertex)), from);
      from += leaves(child, vertex);
    }
  })(centre, null, 0, 0);
  return [...vertices.values()];
}

function drawLinks(links) {
  const vertices = layOut(links);
  return picture(vertices.map(({ kind, id }) => `${kind} ${id}`).join(", "), 380, 290,
    vertices.map(({ x, y, parent }) => parent ? svg("line", { x1: x, y1: y, x2: parent.x, y2: parent.y, stroke: "var(--dim)", opacity: 0.5 }) : []),
    vertices.map(({ x, y, kind, id }) => svg("g", {}, svg("title", {}, id), SHAPES[kind](x, y),
      kind === "account" ? svg("text", { x, y: y + 18, "text-anchor": "middle" }, id) : [])),
    Object.entries(SHAPES).map(([kind, shape], at) => [shape(10 + 85 * at, 281), svg("text", { x: 24 + 85 * at, y: 285, class: "dim" }, kind)]));
}

function draw([rings = []]) {
  return rings.map(({ name, accounts, links }) => card(`${name}: ${accounts} accounts`, "narrow", links ? drawLinks(links) : "Too large to draw."));
}
