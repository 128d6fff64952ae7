
// The page of an application, or of one task.
const sum = numbers => numbers.reduce((a, b) => a + b, 0);
const count = n => n == null ? UNKNOWN : n >= 1e7 ? (n / 1e6).toFixed(0) + " M" : n >= 1e6 ? (n / 1e6).toFixed(1) + " M"
  : n >= 1e4 ? (n / 1e3).toFixed(0) + " k" : Math.round(n).toLocaleString("en");
const total = n => n == null ? UNKNOWN : n.toLocaleString("en");
const bytes = n => n == null ? UNKNOWN : n >= 2 ** 30 ? (n / 2 ** 30).toFixed(1) + " GiB" : n >= 2 ** 20 ? (n / 2 ** 20).toFixed(0) + " MiB"
  : n >= 1024 ? (n / 1024).toFixed(0) + " KiB" : n + " B";
const plural = (n, one, many) => `${count(n)} ${n === 1 ? one : many}`;

// Columns are `[title]`, or have "number", "name" or "text" after the title. Without `empty`, a table without rows is hidden.
function table(id, columns, rows, empty) {
  const head = columns.map(([title, kind]) => `<th scope="col" class="${kind ?? ""}">${title}</th>`).join("");
  const cell = (value, kind = "") => `<td class="${kind}">${kind === "text" ? `<div>${marked(value)}</div>` : escape(value)}</td>`;
  const body = rows.map(row => `<tr>${row.map((value, i) => cell(value, columns[i][1])).join("")}</tr>`).join("");
  patch(element(id), `<thead><tr>${head}</tr></thead><tbody>${body || `<tr><td colspan="${columns.length}" class="dim">${empty}</td></tr>`}</tbody>`);
  element(id).closest("section").hidden = !rows.length && !empty;
}

// Returns the contents of each column. A stage is to the right of those that it reads from, and near them. An edge that crosses a
// column has a lane there.
function layout(stages) {
  const places = new Map(), columns = [];
  stages.forEach((stage, index) => {
    const upstream = stage.upstream.filter(name => places.has(name)).map(name => places.get(name));
    const x = 1 + Math.max(-1, ...upstream.map(place => place.x));
    const place = { index, x, y: upstream.length ? sum(upstream.map(place => place.y)) / upstream.length : columns[0]?.length ?? 0 };
    places.set(stage.name, place);
    (columns[x] ??= []).push(place);
    for (const from of upstream) {
      for (const column of columns.slice(from.x + 1, x)) if (!column.some(one => one.index === from.index)) column.push({ ...from, isLane: true });
    }
  });
  return { places, columns: columns.map(column => column.sort((a, b) => a.y - b.y)) };
}

let lastMarked;

function drawPipeline({ stages, summary: { stages: figures, verdict } }) {
  const { places, columns } = layout(stages);
  const node = ({ index, isLane }, x) => {
    if (isLane) return `<div id="stage-${index}-${x}"></div>`;
    const stage = stages[index], isMarked = stage.name === verdict.stage;
    const totals = [["in", stage.records_in], ["out", stage.records_out]].filter(([, n]) => n != null).map(([way, n]) => `${count(n)} ${way}`);
    const rate = stage.role === "source" || stage.records_in != null ? `${count(figures[index].records_per_second)}/s · ` : "";
    return `<div class="node ${stage.role}${isMarked ? ` marked ${verdict.level}` : ""}" id="stage-${index}-${x}"><b>${isMarked ? "⚠ " : ""}${escape(stage.name).replaceAll("/", "/<wbr>")}</b>`
      + `<span>${escape(stage.kind)}</span><span>${totals.join(" · ")}</span><span>${rate}${duration(figures[index].busy_ms)}</span>`
      + `<svg aria-hidden="true"><rect class="track" width="100%" height="5"/><rect class="compute" width="${Math.round(100 * figures[index].share)}%" height="5"/></svg></div>`;
  };
  patch(element("nodes"), columns.map((column, x) => `<div class="column">${column.map(place => node(place, x)).join("")}</div>`).join(""));
  const box = (place, x = place.x) => element(`stage-${place.index}-${x}`), middle = box => box.offsetTop + box.offsetHeight / 2;
  const edge = (from, to) => {
    if (!from) return "";
    let y = middle(box(from)), path = `M${box(from).offsetLeft + box(from).offsetWidth} ${y}`;
    for (let x = from.x + 1; x <= to.x; x++) {
      const next = box(x < to.x ? from : to, x), u = next.offsetLeft;
      path += `H${u - 32}C${u - 16} ${y} ${u - 22} ${y = middle(next)} ${u - 6} ${y}`;
    }
    const u = box(to).offsetLeft;
    return `<path class="edge" d="${path}"/><path class="arrow" d="M${u - 7} ${y - 4}L${u} ${y}L${u - 7} ${y + 4}Z"/>`;
  };
  element("edges").innerHTML = stages.flatMap(stage => stage.upstream.map(name => edge(places.get(name), places.get(stage.name)))).join("");
  const cause = places.has(verdict.stage) && box(places.get(verdict.stage)), frame = element("pipeline");
  if (cause && verdict.stage !== lastMarked) frame.scrollTo(cause.offsetLeft - (frame.clientWidth - cause.offsetWidth) / 2, cause.offsetTop - frame.clientHeight / 2);
  lastMarked = verdict.stage;
}

const CHART = { height: 170, left: 56, below: 38 };
let latest = null, selected = null;

const visible = state => state.batches.slice(innerWidth < 700 ? -60 : -120);

function drawBatches(state) {
  const batches = visible(state), interval = state.batch_interval_ms, width = element("batches").clientWidth - CHART.left - 4;
  if (!batches.length) return patch(element("batches"), `<p class="dim">No batch has been completed yet.</p>`);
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
    // Idle batches are left out, so the bars are not evenly spaced in time.
    const at = batches.findLastIndex(batch => batch.time_ms <= batch_ms), x = at * step;
    return at < 0 ? "" : `<rect class="checkpoint" x="${x.toFixed(1)}" y="${CHART.height + 6}" width="${Math.max(2, Math.min(thick, took_ms / interval * step)).toFixed(1)}" height="8"/>`;
  };
  const line = CHART.height - scale(interval), text = (x, y, words, kind = "") => `<text class="dim ${kind}" x="${x}" y="${y}">${words}</text>`;
  patch(element("batches"), `<svg viewBox="${-CHART.left} -6 ${width + CHART.left + 4} ${CHART.height + CHART.below}" role="img" aria-label="The last ${batches.length} batches: 99 % of them within ${duration(state.summary.delays.p99_ms)}">`
    + batches.map(column).join("") + state.checkpoints.map(checkpoint).join("")
    + `<line class="interval" x1="0" x2="${width}" y1="${line}" y2="${line}"/>` + text(-6, line + 4, duration(interval), "end") + (line > 18 ? text(-6, 4, duration(top), "end") : "")
    + text(0, CHART.height + 30, time(first)) + text(width, CHART.height + 30, time(last) + " UTC", "end") + "</svg>");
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
  patch(element("selected"), marked(parts.join(", ")));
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

function show(state) {
  latest = state;
  const { summary, cursors, now_ms: now } = state, { crash, delays } = summary;
  patch(element("since"), `up ${duration(now - state.started_ms)}, batches of ${duration(state.batch_interval_ms)}`);
  drawPipeline(state);
  drawBatches(state);
  const ofBatches = value => state.batches.length ? duration(value) : UNKNOWN, last = `last ${plural(state.batches.length, "batch", "batches")}`;
  const figures = [["records since the start", count(summary.records)], ["records/s", count(summary.records_per_second)], ["age of results", summary.result_age_ms == null ? "none yet" : duration(summary.result_age_ms)],
    ["records behind", count(summary.records_behind)], [`median delay, ${last}`, ofBatches(delays.median_ms)], ["99 % of them within", ofBatches(delays.p99_ms)], ["worst, 10 min", duration(delays.max_ms)],
    [`in memory, of ${bytes(state.memory.limit_bytes)}`, bytes(state.memory.used_bytes)]];
  element("checkpoint-key").hidden = !state.checkpoints.length;
  patch(element("now"), figures.filter(([, value]) => value !== UNKNOWN).map(([name, value]) => `<div><dt>${name}</dt><dd>${value}</dd></div>`).join(""));
  patch(element("crash"), state.phase === "starting" ? "It has not finished its start."
    : `A restart would compute <b>${plural(crash.batches, "batch", "batches")}</b> (${plural(crash.records, "record", "records")}) again. The next result would come after about ${duration(crash.takes_ms)}.`);
  table("cursors", [["cursor"], ["batch, UTC", "number"], ["age", "number"]], [["checkpoint", cursors.checkpoint_ms], ["committed", cursors.committed_ms], ["planned", cursors.planned_ms]]
    .map(([name, ms]) => [name, ms ? time(ms) : UNKNOWN, ms ? duration(Math.max(0, now - ms)) : UNKNOWN]));
  table("steps", [["step", "name"], ["records in", "number"], ["out", "number"], ["per batch", "number"], ["reads or writes", "text"]],
    state.stages.map((row, at) => [row.name, total(row.records_in), total(row.records_out), duration(summary.stages[at].busy_ms), row.place]));
  table("drops", [["step", "name"], ["why"], ["records", "number"]], state.drops.map(row => [row.stage, row.reason, total(row.records)]));
  table("dead-letters", [["batch"], ["origin", "text"], ["failed in", "name"], ["went to", "name"]],
    state.dead_letters.map(row => [when(row.at_ms, now), row.origin, row.stage, row.destinations.join(", ") || "no sink"]));
  table("sources", [["source", "name"], ["partition", "name"], ["records behind", "number"], ["time behind", "number"]],
    state.partitions.map(row => [row.source, row.partition, count(row.records_behind), duration(row.behind_ms)]));
  table("passed-over", [["source", "name"], ["file", "text"], ["why", "text"]], state.passed_over.flatMap(row => [
    ...row.count ? [[row.source, "", `${plural(row.count, "file is", "files are")} not read`]] : [],
    ...row.incidents ? [[row.source, "", `${plural(row.incidents, "incident", "incidents")} since the start`]] : [],
    ...row.examples.map(example => [row.source, ...example])]));
  table("state", [["operator", "name"], ["keys", "number"], ["in memory", "number"], ["on disk", "number"]],
    state.state.map(row => [row.operator, count(row.keys), bytes(row.memory_bytes), bytes(row.disk_bytes)]));
  table("keys", [["operator", "name"], ["key", "name"], ["has about", "number"]], state.notable_keys.map(row =>
    [row.operator, row.key, { bytes: bytes(row.amount), entries: `${count(row.amount)} entries`, records: `${count(row.amount)} records in a batch` }[row.unit]]));
  table("event-times", [["operator", "name"], ["event time", "number"], ["behind", "number"], ["waits for", "name"], ["late records", "number"]],
    state.event_times.map(row => [row.operator, row.watermark_ms == null ? UNKNOWN : when(row.watermark_ms, now), row.watermark_ms == null ? UNKNOWN : duration(Math.max(0, now - row.watermark_ms)), row.held_back_by, total(row.late_records)]));
  table("incidents", [["times", "number"], ["kind"], ["where", "name"], ["what", "text"]],
    state.incidents.map(row => [count(row.count), row.name, row.place, `${row.detail}. ${row.remedy}.`]), "None since the start.");
  table("problems", [["times", "number"], ["last"], ["where", "name"], ["what", "text"]],
    state.problems.map(row => [count(row.count), when(row.last_ms, now), row.stage, row.example ? `${row.text}, for example ${row.example}` : row.text]),
    state.dead_letters.length ? "None but for the dead letters." : "None since the start.");
  table("starts", [["when"], ["why", "text"], ["replayed", "number"], ["took", "number"]],
    state.starts.map(row => [when(row.at_ms, now), row.why, row.replayed_batches == null ? UNKNOWN : plural(row.replayed_batches, "batch", "batches"), duration(row.took_ms)]));
}

let paused = false;
element("pause").onclick = () => {
  paused = !paused;
  element("pause").textContent = paused ? "Continue" : "Pause";
  element("pause").setAttribute("aria-pressed", paused);
};
onresize = () => latest && show(latest);
selected = Number(location.hash.match(/^#batch=(\d+)$/)?.[1]) || null;
// A pause holds the figures, and never the headline. A hidden tab draws only the last state of a process.
listen(state => {
  say(state.application, state.summary.verdict, state.now_ms);
  if (!paused && (!document.hidden || !latest || state.phase === "stopped")) show(state);
  if (selected && element("selected").textContent.startsWith("Select")) showSelected();
  return state.failure != null;
});
