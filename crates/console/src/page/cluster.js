
// The page of a cluster: the tables that the server sends, with links to the pages of tasks and processes.
listen(({ overview: { application, verdict, tables, consoles, has_failed }, here }) => {
  say(application, verdict, Date.now());
  const link = (address, text) => address ? `<a href="${escape(address)}">${escape(text)}</a>` : escape(text);
  const ofMember = (member, path = "") => Object.hasOwn(consoles, member) && `${location.protocol}//${consoles[member]}/${path}`;
  const ofTask = (task, owner) => here.includes(Number(task)) ? `tasks/${task}/` : ofMember(owner, `tasks/${task}/`);
  patch(element("here"), here.length ? `This process runs ${here.map(task => link(ofTask(task), `task ${task}`)).join(" ")}` : "This process runs no task");
  const section = ([title, [headings, ...rows]], place) => {
    const cell = (text, at, row) => link(!place && !at ? ofTask(text, row[headings.indexOf("owner")]) : ofMember(text), text);
    return `<section class="${place ? "half" : ""}"><h2>${title}</h2><div class="scroll" tabindex="0" role="group" aria-label="${title}"><table id="${title}">`
      + `<thead><tr>${headings.map(heading => `<th scope="col">${escape(heading)}</th>`).join("")}</tr></thead>`
      + `<tbody>${rows.map(row => `<tr>${row.map(cell).map(html => `<td>${html}</td>`).join("")}</tr>`).join("")}</tbody></table></div></section>`;
  };
  patch(element("tables"), tables.map(section).join(""));
  return has_failed;
});
