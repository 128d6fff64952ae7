// What the pages of all services share: functions that create elements, and the loop that calls a service's `draw`.
// Strings become text nodes, so records cannot inject markup.
"use strict";

function filled(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) element.setAttribute(name, value);
  element.append(...children.flat(Infinity));
  return element;
}

const html = (tag, attributes, ...children) => filled(document.createElement(tag), attributes, children);
const svg = (tag, attributes, ...children) => filled(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);

// `width` is "" for a whole row, or "wide", "half" or "narrow".
const card = (title, width, ...children) => html("section", { class: width }, html("h2", {}, title), children);
const picture = (label, width, height, ...children) => svg("svg", { viewBox: `0 0 ${width} ${height}`, role: "img", "aria-label": label }, children);

const COLORS = ["var(--compute)", "var(--commit)", "var(--wait)", "var(--checkpoint)", "#d9662b", "#1f9fa8", "#cf4f9b", "var(--dim)"];
const color = number => COLORS[number % COLORS.length];
const short = number => number.toLocaleString("en", { maximumFractionDigits: Math.abs(number) < 100 ? 2 : 0 });

function table(headings, rows) {
  const aligned = column => ({ class: typeof rows[0]?.[column] === "number" ? "number" : "" });
  const row = (tag, cells) => html("tr", {}, cells.map((cell, column) => html(tag, aligned(column), typeof cell === "number" ? short(cell) : cell)));
  const scroll = { class: "scroll", tabindex: 0, role: "group", "aria-label": headings.join(", ") };
  return html("div", scroll, html("table", {}, row("th", headings), rows.map(cells => row("td", cells))));
}

// Draws a horizontal bar for each [name, value].
function bars(label, entries) {
  const scale = 330 / (Math.max(0, ...entries.map(([, value]) => value)) || 1);
  return picture(`${label}: ${entries.join("; ")}`, 500, 26 * entries.length, entries.map(([name, value], row) => [
    svg("text", { x: 102, y: 26 * row + 16, class: "end" }, name),
    svg("rect", { x: 110, y: 26 * row + 2, width: value * scale, height: 20, rx: 3, fill: color(0) }),
    svg("text", { x: 116 + value * scale, y: 26 * row + 16, class: "dim" }, short(value)),
  ]));
}

// Draws axes for the ranges `x` and `y`. `marks` receives a function from values to coordinates for each axis.
function plot(label, { x, y, width = 600, height = 300 }, marks) {
  const scale = ([low, high], from, to) => value => from + (to - from) * (value - low) / (high - low || 1);
  const ticks = ([low, high]) => [0, 1, 2, 3, 4].map(step => low + (high - low) * step / 4);
  const [toX, toY] = [scale(x, 46, width - 16), scale(y, height - 24, 8)];
  return picture(label, width, height,
    ticks(y).map(value => [
      svg("line", { x1: 46, x2: width - 16, y1: toY(value), y2: toY(value), stroke: "var(--line)" }),
      svg("text", { x: 40, y: toY(value) + 4, class: "dim end" }, short(value)),
    ]),
    ticks(x).map(value => svg("text", { x: toX(value), y: height - 4, class: "dim", "text-anchor": "middle" }, short(value))),
    marks(toX, toY));
}

document.title = document.querySelector("h1").textContent;
const pauseButton = document.getElementById("pause");
pauseButton.onclick = () => { pauseButton.ariaPressed = pauseButton.ariaPressed !== "true"; };

async function refresh() {
  const problem = document.getElementById("problem");
  try {
    const answer = await fetch("results/data", { signal: AbortSignal.timeout(30000) });
    if (!answer.ok) throw new Error(await answer.text());
    const cards = draw(await answer.json());
    if (pauseButton.ariaPressed !== "true") {
      document.querySelector("main").replaceChildren(...cards.length ? cards : [card("No results yet", "")]);
    }
    problem.textContent = "";
  } catch (error) {
    problem.textContent = `Not up to date: ${error.message}`;
  }
  setTimeout(refresh, 1000);
}
