// The server lays out the table, because a JavaScript number cannot hold every 64-bit integer.
const [query, button, notice, result] = ["query", "run", "status", "result"].map((id) => document.getElementById(id));

function show(kind, sentence, table = "") {
  notice.className = kind;
  notice.textContent = sentence;
  result.textContent = table;
}

async function run() {
  if (button.disabled) return;
  button.disabled = true;
  show("dim", "Running.");
  try {
    const answer = await fetch("?format=table", { method: "POST", body: query.value });
    const text = await answer.text();
    if (!answer.ok) throw new Error(text);
    const time = new Date(Number(answer.headers.get("Millpond-Batch-Time")));
    show("dim", `As of the checkpoint of ${time.toLocaleString()}.`, text);
  } catch (error) {
    show("bad", error.message);
  }
  button.disabled = false;
}

button.addEventListener("click", run);
query.addEventListener("keydown", (event) => {
  if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) run();
});
run();
