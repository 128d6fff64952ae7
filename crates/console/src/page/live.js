// What both pages share: the connection, the headline, and changing the page under a reader's selection.
"use strict";
const element = id => document.getElementById(id);
const escape = text => String(text).replace(/[&<>"']/g, letter => `&#${letter.charCodeAt(0)};`);
// Messages have names in backticks.
const marked = text => escape(text).replace(/`([^`]*)`/g, "<code>$1</code>");

const UNKNOWN = "–";
const duration = ms => ms == null ? UNKNOWN : ms >= 1728e5 ? (ms / 864e5).toFixed(1) + " days" : ms >= 72e5 ? (ms / 36e5).toFixed(1) + " h"
  : ms >= 6e4 ? (ms / 6e4).toFixed(1) + " min" : ms >= 1e3 ? (ms / 1e3).toFixed(ms >= 1e4 ? 0 : 1) + " s" : Math.round(ms) + " ms";
const time = ms => new Date(ms).toISOString().slice(11, 23);
const when = (ms, now) => `${Math.abs(now - ms) < 864e5 ? time(ms).slice(0, 8) : new Date(ms).toISOString().slice(0, 16).replace("T", " ")} UTC`;

// Changes only the nodes that differ, so that focus and scrolling stay. Selected text stays as it is.
function patch(parent, html) {
  const wanted = document.createElement("template"), selection = getSelection();
  wanted.innerHTML = html;
  const isSelected = node => !selection.isCollapsed && selection.containsNode(node, true);
  (function update(old, from) {
    const nodes = [...from.childNodes];
    [...old.childNodes].slice(nodes.length).forEach(node => isSelected(node) || node.remove());
    nodes.forEach((node, at) => {
      const known = old.childNodes[at];
      if (!known) return old.append(node);
      if (known.isEqualNode(node)) return;
      if (known.nodeName !== node.nodeName || node.nodeType === Node.TEXT_NODE) return isSelected(known) || known.replaceWith(node);
      known.getAttributeNames().forEach(name => node.hasAttribute(name) || known.removeAttribute(name));
      for (const { name, value } of node.attributes) if (known.getAttribute(name) !== value) known.setAttribute(name, value);
      update(known, node);
    });
  })(parent, wanted.content);
}

function say(application, { level, title, sentence, since_ms, advice, detail }, now) {
  document.title = `${level === "good" ? "" : "⚠ "}${title.replaceAll("`", "")} · ${application}`;
  patch(element("application"), escape(application));
  const headline = element("verdict");
  // An old sentence must not stay under a new colour.
  if (!headline.classList.contains(level)) headline.replaceChildren();
  headline.className = `verdict ${level}`;
  patch(headline, marked(sentence));
  const since = since_ms == null ? "" : `Since ${when(since_ms, now)}${now - since_ms >= 1000 ? `, for ${duration(now - since_ms)}` : ""}.`;
  patch(element("advice"), `<span>${since}</span> <span>${marked(advice ?? "")}</span>`);
  element("detail").hidden = !detail;
  patch(element("detail"), marked(detail ?? ""));
}

const SILENCE_MS = 5000, RETRY_MS = 2000;

// Calls `show` with each state of the process. It returns whether that has ended with an error, which then stays in the headline.
function listen(show) {
  let events, hasFailed = false, heard = Date.now(), tried;
  const connect = () => {
    events?.close();
    [events, tried] = [new EventSource("events"), Date.now()];
    events.onmessage = ({ data }) => {
      heard = Date.now();
      patch(element("connection"), "live");
      hasFailed = show(JSON.parse(data));
    };
  };
  connect();
  setInterval(() => {
    const now = Date.now();
    if (now - heard >= RETRY_MS) patch(element("connection"), "no answer, trying again");
    // A browser gives up for good after an answer such as 502.
    if (now - tried >= RETRY_MS && (events.readyState === EventSource.CLOSED || events.readyState === EventSource.OPEN && now - heard >= SILENCE_MS)) connect();
    if (now - heard < SILENCE_MS || hasFailed) return;
    const advice = "The figures below are its last ones. Check whether it runs; if its token has changed, open the page with the new one.";
    say(element("application").textContent, { level: "bad", title: "does not answer", sentence: "This process does not answer.", since_ms: heard, advice }, now);
  }, 250);
}
