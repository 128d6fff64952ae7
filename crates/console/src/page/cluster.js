// The page of a cluster: a sentence, links to the tasks of this process, and the tables that the server sends.
"use strict";

const byId = id => document.getElementById(id);

function element(name, properties, ...children) {
  const made = Object.assign(document.createElement(name), properties);
  made.append(...children);
  return made;
}

// Leaves what has not changed, so that focus and selection stay.
function fill(parent, children) {
  if (parent.innerHTML !== element("div", {}, ...children).innerHTML) parent.replaceChildren(...children);
}

function say(level, sentence) {
  byId("verdict").className = `verdict ${level}`;
  fill(byId("verdict"), [sentence]);
}

function showTable([title, rows], place) {
  if (!byId(title)) {
    const scroll = element("div", { className: "scroll", tabIndex: 0, role: "group", ariaLabel: title }, element("table", { id: title }));
    byId("tables").append(element("section", { className: place ? "half" : "" }, element("h2", {}, title), scroll));
  }
  fill(byId(title), rows.map((row, number) => element("tr", {}, ...row.map(cell => element(number ? "td" : "th", {}, cell)))));
}

let silence;
new EventSource("events").onmessage = ({ data }) => {
  const { overview, here } = JSON.parse(data);
  document.title = byId("application").textContent = overview.application;
  say(overview.verdict.level, overview.verdict.sentence);
  const links = here.flatMap(task => [" ", element("a", { href: `tasks/${task}/` }, `task ${task}`)]);
  fill(byId("here"), here.length ? ["This process runs", ...links] : ["This process runs no task"]);
  overview.tables.forEach(showTable);
  clearTimeout(silence);
  silence = setTimeout(() => say("bad", "This process does not answer. The tables show its last state."), 5000);
};
