
"use strict";
const element = id => document.getElementById(id);
const escape = text => String(text).replace(/[&<>"']/g, letter => `&#${letter.charCodeAt(0)};`);
const sum = numbers => numbers.reduce((a, b) => a + b, 0);

const UNKNOWN = "–";
const count = n => n == null ? UNKNOWN : n >= 1e7 ? (n / 1e6).toFixed(0) + " M" : n >= 1e6 ? (n / 1e6).toFixed(1) + " M"
  : n >= 1e4 ? (n / 1e3).toFixed(0) + " k" : Math.round(n).toLocaleString("en");
const bytes = n => n == null ? UNKNOWN : n >= 2 ** 30 ? (n / 2 ** 30).toFixed(1) + " GiB" : n >= 2 ** 20 ? (n / 2 ** 20).toFixed(0) + " MiB"
  : n >= 1024 ? (n / 1024).toFixed(0) + " KiB" : n + " B";
const duration = ms => ms == null ? UNKNOWN : ms >= 1728e5 ? (ms / 864e5).toFixed(1) + " days" : ms >= 72e5 ? (ms / 36e5).toFixed(1) + " h"
  : ms >= 6e4 ? (ms / 6e4).toFixed(1) + " min" : ms >= 1e3 ? (ms / 1e3).toFixed(ms >= 1e4 ? 0 : 1) + " s" : Math.round(ms) + " ms";
const plural = (n, one, many) => `${count(n)} ${n === 1 ? one : many}`;
const time = ms => new Date(ms).toISOString().slice(11, 23);
const when = (ms, now) => now - ms < 864e5 ? time(ms).slice(0, 8) : new Date(ms).toISOString().slice(0, 16).replace("T", " ");

// Columns are `[title]`, `[title, "number"]` or `[title, "text"]`.
function table(id, columns, rows, empty) {
  const head = columns.map(([title, kind]) => `<th scope="col" class="${kind ?? ""}">${title}</th>`).join("");
  const cells = row => row.map((cell, i) => `<td class="${columns[i][1] ?? ""}">${escape(cell)}</td>`).join("");
  const body = rows.length ? rows.map(row => `<tr>${cells(row)}</tr>`).join("") : `<tr><td colspan="${columns.length}" class="dim">${empty}</td></tr>`;
  element(id).innerHTML = `<thead><tr>${head}</tr></thead><tbody>${body}</tbody>`;
}

const NODE = { width: 178, height: 64, right: 46, below: 18 };

// Puts each stage one column to the right of those it reads from.
function layout(stages) {
  const column = {};
  for (const stage of stages) column[stage.name] = 1 + Math.max(-1, ...stage.upstream.map(name => column[name] ?? -1));
  const columns = [];
  for (const stage of stages) (columns[column[stage.name]] ??= []).push(stage.name);
  const tallest = Math.max(...columns.map(names => names.length)), place = {};
  const step = NODE.height + NODE.below, height = tallest * step - NODE.below;
  columns.forEach((names, x) => {
    const upstream = name => stages.find(stage => stage.name === name).upstream.map(name => place[name]?.y ?? 0);
    const mean = name => { const of = upstream(name); return of.length ? sum(of) / of.length : 0; };
    if (x) names.sort((a, b) => mean(a) - mean(b));
    const top = (height - (names.length * step - NODE.below)) / 2;
    names.forEach((name, y) => place[name] = { x: 4 + x * (NODE.width + NODE.right), y: 4 + top + y * step });
  });
  return { place, width: columns.length * (NODE.width + NODE.right) - NODE.right + 8, height: height + 8 };
}

function drawPipeline({ stages, summary }) {
  if (!stages.length) return;
  const { place, width, height } = layout(stages);
  const edge = (from, to) => {
    const a = place[from], b = place[to];
    if (!a) return "";
    const x = a.x + NODE.width, y = a.y + NODE.height / 2, v = b.y + NODE.height / 2, middle = (x + b.x) / 2;
    return `<path class="edge" d="M${x} ${y}C${middle} ${y} ${middle} ${v} ${b.x} ${v}"/><path class="arrow" d="M${b.x - 7} ${v - 4}L${b.x} ${v}L${b.x - 7} ${v + 4}Z"/>`;
  };
  const node = (stage, index) => {
    const { x, y } = place[stage.name], figures = summary.stages[index], slowest = index === summary.slowest?.stage && summary.slowest.share > .3, alarming = slowest && summary.verdict.level !== "good";
    const bar = (part, kind) => `<rect class="${kind}" x="${x + 9}" y="${y + NODE.height - 12}" width="${((NODE.width - 18) * part).toFixed(1)}" height="5" rx="2.5"/>`;
    const name = stage.name.length > 23 ? stage.name.slice(0, 22) + "…" : stage.name;
    return `<g><title>${escape(`${stage.name}: ${stage.kind}`)}</title><rect class="node${alarming ? " slowest" : ""}" x="${x}" y="${y}" width="${NODE.width}" height="${NODE.height}" rx="7"/>`
      + bar(1, "track") + bar(figures.share, alarming ? "bad" : "compute") + `<text class="name" x="${x + 9}" y="${y + 18}">${escape(name)}</text>`
      + `<text class="dim" x="${x + 9}" y="${y + 35}">${count(figures.records_per_second)}/s · ${duration(figures.busy_ms)}${slowest ? " · slowest" : ""}</text></g>`;
  };
  const edges = stages.flatMap(stage => stage.upstream.map(name => edge(name, stage.name))).join("");
  const { slowest } = summary;
  const label = slowest ? `Slowest: ${slowest.name}, ${Math.round(100 * slowest.share)} % of a batch` : "Stages of the pipeline";
  element("pipeline").innerHTML = `<svg viewBox="0 0 ${width} ${height}" role="img" aria-label="${escape(label)}">${edges}${stages.map(node).join("")}</svg>`;
  // Small pipelines are not blown up. Set here, because the page's policy forbids styles in markup.
  element("pipeline").firstChild.style.maxWidth = `${width}px`;
}

const CHART = { height: 170, left: 56, below: 38 };
let latest = null, selected = null;

const visible = state => state.batches.slice(innerWidth < 700 ? -60 : -120);

function drawBatches(state) {
  const batches = visible(state), interval = state.batch_interval_ms, width = innerWidth < 700 ? 330 : 760;
  if (!batches.length) return element("batches").innerHTML = `<p class="dim">No batch has been completed yet.</p>`;
  const phases = batch => [["wait", batch.waited_ms], ["compute", batch.computed_ms], ["commit", batch.committed_in_ms]];
  const top = Math.max(interval * 1.15, ...batches.map(batch => sum(phases(batch).map(([, ms]) => ms))));
  const step = width / batches.length, thick = Math.max(1, step - 1), scale = ms => CHART.height * ms / top;
  const column = (batch, i) => {
    let y = CHART.height;
    const bars = phases(batch).map(([phase, ms]) => {
      y -= scale(ms);
      return `<rect class="${phase}" x="${(i * step).toFixed(1)}" y="${y.toFixed(1)}" width="${thick.toFixed(1)}" height="${scale(ms).toFixed(1)}"/>`;
    });
    if (batch.failure) bars.push(`<text class="bad" x="${i * step}" y="${y - 4}">✕</text>`);
    if (batch.time_ms === selected) bars.push(`<rect class="selected" x="${i * step - 1}" y="0" width="${thick + 2}" height="${CHART.height}"/>`);
    return bars.join("");
  };
  const first = batches[0].time_ms, last = batches[batches.length - 1].time_ms;
  const checkpoint = ({ batch_ms, took_ms }) => {
    const x = (batch_ms - first) / interval * step;
    return x < 0 || x > width ? "" : `<rect class="checkpoint" x="${x.toFixed(1)}" y="${CHART.height + 6}" width="${Math.max(2, took_ms / interval * step).toFixed(1)}" height="8"/>`;
  };
  const line = CHART.height - scale(interval), text = (x, y, words, kind = "") => `<text class="dim ${kind}" x="${x}" y="${y}">${words}</text>`;
  element("batches").innerHTML = `<svg viewBox="${-CHART.left} -6 ${width + CHART.left + 4} ${CHART.height + CHART.below}" role="img" aria-label="The last ${batches.length} batches: 99 % of them within ${duration(state.summary.delays.p99_ms)}">`
    + batches.map(column).join("") + state.checkpoints.map(checkpoint).join("")
    + `<line class="interval" x1="0" x2="${width}" y1="${line}" y2="${line}"/>` + text(-6, line + 4, duration(interval), "end") + text(-6, 4, duration(top), "end")
    + text(0, CHART.height + 30, time(first)) + text(width, CHART.height + 30, time(last) + " UTC", "end") + "</svg>";
}

function select(batch) {
  if (!batch) return;
  selected = batch.time_ms;
  history.replaceState(null, "", `#batch=${selected}`);
  showSelected();
}

function showSelected() {
  const batch = latest?.batches.find(batch => batch.time_ms === selected);
  if (!batch) return;
  const parts = [`${time(batch.time_ms)} UTC: ${count(batch.records)} records`, `waited ${duration(batch.waited_ms)}`,
    `computed ${duration(batch.computed_ms)}`, `committed in ${duration(batch.committed_in_ms)}`];
  if (batch.slowest) parts.push(`slowest: ${batch.slowest.name}, ${duration(batch.slowest.busy_ms)}`);
  if (batch.failure) parts.push(batch.failure);
  element("selected").textContent = parts.join(", ");
  drawBatches(latest);
}

element("batches").onclick = event => {
  const picture = event.currentTarget.querySelector("svg");
  if (!picture) return;
  const frame = picture.getBoundingClientRect(), all = picture.viewBox.baseVal, batches = visible(latest);
  const x = (event.clientX - frame.left) / frame.width * all.width - CHART.left;
  select(batches[Math.floor(x / (all.width - CHART.left - 4) * batches.length)]);
};
element("batches").onkeydown = event => {
  const step = { ArrowLeft: -1, ArrowRight: 1 }[event.key];
  if (!step || !latest) return;
  event.preventDefault();
  const batches = visible(latest), at = batches.findIndex(batch => batch.time_ms === selected);
  select(batches[at < 0 ? batches.length - 1 : at + step]);
};

const WORST_PARTITIONS = 50;

function show(state) {
  latest = state;
  const { summary, cursors, now_ms: now } = state, { verdict, crash, delays } = summary;
  document.title = `${verdict.level === "good" ? "" : "⚠ "}${verdict.title} · ${state.application}`;
  element("application").textContent = state.application;
  element("since").textContent = `up ${duration(now - state.started_ms)}, batches of ${duration(state.batch_interval_ms)}`;
  // Unchanged text must not be read out again.
  if (element("verdict").textContent !== verdict.sentence) element("verdict").textContent = verdict.sentence;
  element("verdict").className = `verdict ${verdict.level}`;
  drawPipeline(state);
  drawBatches(state);
  const figures = [["records/s", count(summary.records_per_second)], ["age of results", duration(summary.result_age_ms)], ["median delay", duration(delays.median_ms)],
    ["99 % within", duration(delays.p99_ms)], ["worst, 10 min", duration(delays.max_ms)], ["records behind", count(summary.records_behind)], [`in memory, of ${bytes(state.memory.limit_bytes)}`, bytes(state.memory.used_bytes)]];
  element("checkpoint-key").hidden = !state.checkpoints.length;
  element("now").innerHTML = figures.filter(([, value]) => value !== UNKNOWN).map(([name, value]) => `<div><dt>${name}</dt><dd>${value}</dd></div>`).join("");
  element("crash").innerHTML = `<p>A restart would take <b>${plural(crash.batches, "batch", "batches")}</b> (${plural(crash.records, "record", "records")}) from the log. The next result would come after about ${duration(crash.takes_ms)}.</p><table id="cursors"></table>`;
  table("cursors", [["cursor"], ["batch", "number"], ["age", "number"]], [["checkpoint", cursors.checkpoint_ms], ["committed", cursors.committed_ms], ["planned", cursors.planned_ms]]
    .map(([name, ms]) => [name, ms ? time(ms) : UNKNOWN, ms ? duration(now - ms) : UNKNOWN]));
  const worst = [...state.partitions].sort((a, b) => (b.records_behind ?? 0) - (a.records_behind ?? 0)), more = worst.length - WORST_PARTITIONS;
  const partitions = worst.slice(0, WORST_PARTITIONS).map(row => [row.source, row.partition, count(row.records_behind), duration(row.behind_ms)]);
  if (more > 0) partitions.push(["", `and ${more} more`, "", ""]);
  table("sources", [["source"], ["partition"], ["records behind", "number"], ["time behind", "number"]], partitions, "No source reports its partitions.");
  table("passed-over", [["source"], ["file", "text"], ["why", "text"]], state.passed_over.flatMap(row => [
    [row.source, "", `${plural(row.count, "file is", "files are")} not read; ${plural(row.incidents, "incident", "incidents")} since the start`],
    ...row.examples.map(example => ["", ...example])]), "");
  table("state", [["operator"], ["keys", "number"], ["in memory", "number"], ["on disk", "number"]],
    state.state.map(row => [row.operator, count(row.keys), bytes(row.memory_bytes), bytes(row.disk_bytes)]), "No operator keeps state.");
  table("keys", [["operator"], ["key", "text"], ["has about", "number"]], state.notable_keys.map(row =>
    [row.operator, row.key, { bytes: bytes(row.amount), entries: `${count(row.amount)} entries`, records: `${count(row.amount)} records in a batch` }[row.unit]]), "");
  table("event-times", [["operator"], ["event time", "number"], ["behind", "number"], ["waits for"], ["late records", "number"]],
    state.event_times.map(row => [row.operator, row.watermark_ms == null ? UNKNOWN : when(row.watermark_ms, now), row.watermark_ms == null ? UNKNOWN : duration(Math.max(0, now - row.watermark_ms)), row.held_back_by, count(row.late_records)]), "");
  // What the engine does not report is not claimed to be missing.
  for (const id of ["sources", "passed-over", "state", "keys", "event-times"]) element(id).closest("section").hidden = !element(id).querySelector("td:not(.dim)");
  table("incidents", [["times", "number"], ["kind"], ["where"], ["what", "text"]],
    state.incidents.map(row => [count(row.count), row.name, row.place, `${row.detail}. ${row.remedy}.`]), "None since the start.");
  table("problems", [["times", "number"], ["last"], ["where"], ["what", "text"]],
    state.problems.map(row => [count(row.count), when(row.last_ms, now), row.stage, row.example ? `${row.text}, for example ${row.example}` : row.text]), "None since the start.");
  table("starts", [["when"], ["why", "text"], ["replayed", "number"], ["took", "number"]],
    state.starts.map(row => [when(row.at_ms, now), row.why, row.replayed_batches == null ? UNKNOWN : plural(row.replayed_batches, "batch", "batches"), duration(row.took_ms)]), "");
}

let paused = false;
element("pause").onclick = () => {
  paused = !paused;
  element("pause").textContent = paused ? "Continue" : "Pause";
  element("pause").setAttribute("aria-pressed", paused);
};
selected = Number(location.hash.match(/^#batch=(\d+)$/)?.[1]) || null;
const events = new EventSource("events");
events.onmessage = event => {
  element("connection").textContent = "live";
  if (paused || document.hidden) return;
  show(JSON.parse(event.data));
  if (selected && element("selected").textContent.startsWith("Select")) showSelected();
};
// The page of a task in a cluster gets one event per connection.
let silence;
events.addEventListener("message", () => silence = clearTimeout(silence));
events.onerror = () => silence ??= setTimeout(() => element("connection").textContent = "no answer, trying again", 1500);
