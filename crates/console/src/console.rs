//! [`Console`]: turns requests into answers, without any I/O.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::Serialize;

use crate::access::Access;
use crate::cluster::ClusterMember;
use crate::http::{Request, Response};
use crate::page;
use crate::status::{Phase, Status};
use crate::summary::Summary;
use crate::verdict::{Verdict, hangs};

/// An application that a console shows.
pub trait Application: Send + Sync + 'static {
    /// Returns the current state. Called twice per second while a page is open.
    fn status(&self) -> Status;

    /// Returns all metrics in the Prometheus text format.
    fn metrics(&self) -> String;

    /// Returns the application's directory, for mounted pages that read it. Default: `None`.
    fn directory(&self) -> Option<&Path> {
        None
    }
}

/// The console of one application.
///
/// | path | answer |
/// |---|---|
/// | `/` | the page |
/// | `/status` | status and summary as JSON |
/// | `/events` | the same as a server-sent event |
/// | `/metrics` | the metrics in the Prometheus text format |
/// | `/livez` | 200, or 503 if only a restart of the process helps |
/// | `/readyz` | 200, or 503 and the reason while the application does not process batches |
///
/// The probes answer without a token, because a supervisor has none, but then do not give reasons.
///
/// [`respond`](Console::respond) serves a service that has its own HTTP server; [`serve`](Console::serve) starts one.
///
/// ```
/// use std::sync::Arc;
/// use millpond_console::{Access, Application, Console, Request, Response, Status, Summary};
///
/// struct Idle;
///
/// impl Application for Idle {
///     fn status(&self) -> Status {
///         Status { application: "idle".into(), ..Status::default() }
///     }
///
///     fn metrics(&self) -> String {
///         String::new()
///     }
/// }
///
/// assert_eq!(Summary::of(&Idle.status()).records_per_second, 0.0);
/// let console = Console::new(Arc::new(Idle), Access::new());
/// assert_eq!(console.directory(), None);
/// console.mount("/version", |_| Response::json(&"1.0"));
/// let answer = console.respond(&Request::get("/version").with_header("Host", "localhost"));
/// assert_eq!(answer.body, b"\"1.0\"");
///
/// let server = console.serve("127.0.0.1:0".parse().unwrap())?;
/// println!("http://{}/", server.address());
/// # Ok::<_, std::io::Error>(())
/// ```
#[derive(Clone)]
pub struct Console {
    subject: Subject,
    access: Access,
    mounted: Arc<Mutex<Mounted>>,
    /// Markup for the header.
    links: String,
}

#[derive(Clone)]
enum Subject {
    Application(Arc<dyn Application>),
    Cluster(Arc<dyn ClusterMember>),
}

type Handler = dyn Fn(&Request) -> Response + Send + Sync;
type Mounted = Vec<(String, Arc<Handler>)>;

impl fmt::Debug for Console {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let paths: Vec<String> = self.mounted().iter().map(|(path, _)| path.clone()).collect();
        f.debug_struct("Console").field("mounted", &paths).finish_non_exhaustive()
    }
}

/// What the page gets.
#[derive(Serialize)]
struct Shown {
    #[serde(flatten)]
    status: Status,
    summary: Summary,
}

impl Console {
    /// Creates the console of an application.
    pub fn new(application: Arc<dyn Application>, access: Access) -> Self {
        Console { subject: Subject::Application(application), access, mounted: Arc::default(), links: String::new() }
    }

    /// Creates the console of a process in a cluster. Its page shows the whole application, `/cluster` has the same as JSON, and the
    /// console of task 3 is at `/tasks/3/`. `/status` is that of its first task.
    pub fn of_cluster(member: Arc<dyn ClusterMember>, access: Access) -> Self {
        Console { subject: Subject::Cluster(member), access, mounted: Arc::default(), links: String::new() }
    }

    /// Adds a page or an answer at `path` and below it. The handler receives requests of any method that have passed the
    /// console's rules of access. If it panics, the answer is 500.
    ///
    /// Clones share their pages, so a server that is already running shows the page too.
    ///
    /// # Panics
    /// If `path` does not begin with a slash.
    pub fn mount(&self, path: &str, handler: impl Fn(&Request) -> Response + Send + Sync + 'static) {
        assert!(path.starts_with('/'), "the path `{path}` does not begin with a slash");
        self.mounted().push((path.trim_end_matches('/').to_owned(), Arc::new(handler)));
    }

    /// Returns the directory of the application; `None` if it has none, and for the console of a cluster.
    pub fn directory(&self) -> Option<&Path> {
        match &self.subject {
            Subject::Application(application) => application.directory(),
            Subject::Cluster(_) => None,
        }
    }

    /// Adds a link to a mounted page to the header.
    pub fn link(&mut self, title: &str, path: &str) {
        let escaped = |text: &str| text.replace('&', "&amp;").replace('<', "&lt;").replace('"', "&quot;");
        // Relative, because a proxy may serve the console below a prefix.
        self.links += &format!("<a href=\"./{}\">{}</a>", escaped(path.trim_start_matches('/')), escaped(title));
    }

    /// Returns the headline of its page.
    pub fn verdict(&self) -> Verdict {
        match &self.subject {
            Subject::Application(application) => Summary::of(&application.status()).verdict,
            Subject::Cluster(member) => member.overview().verdict,
        }
    }

    /// Answers a request. To `HEAD`, the answer is that to `GET`, and the server leaves out its body.
    pub fn respond(&self, request: &Request) -> Response {
        let refused = self.access.check(request).err();
        if let "/livez" | "/readyz" = request.path()
            && request.only_reads()
        {
            return match self.probe(request.path() == "/livez") {
                Ok(()) => Response::text(200, "ok"),
                Err(_) if refused.is_some() => Response::text(503, "no"),
                Err(reason) => Response::text(503, reason),
            };
        }
        if let Some(refused) = refused {
            return refused;
        }
        if let Some(handler) = self.mounted_at(request.path()) {
            let answer = catch_unwind(AssertUnwindSafe(|| handler(request)));
            return answer.unwrap_or_else(|_| Response::text(500, "this page has failed"));
        }
        if !request.only_reads() {
            return Response::text(405, "the console only reads").with_header("Allow", "GET, HEAD");
        }
        self.page(request.path())
    }

    fn probe(&self, is_liveness: bool) -> Result<(), String> {
        match &self.subject {
            Subject::Application(application) if is_liveness => {
                hangs(&application.status()).map_or(Ok(()), |verdict| Err(verdict.sentence))
            }
            Subject::Application(application) => ready(&application.status()),
            Subject::Cluster(member) if is_liveness => member.tasks().values().try_for_each(|task| task.probe(true)),
            Subject::Cluster(member) if member.is_leaving() => Err("the process is leaving the cluster".into()),
            Subject::Cluster(member) => member.why_not_ready().map_or(Ok(()), Err),
        }
    }

    fn page(&self, path: &str) -> Response {
        let metrics = |page| Response::new(200, "text/plain; version=0.0.4; charset=utf-8", page);
        let missing = || Response::text(404, format!("there is no page `{path}`"));
        match (&self.subject, path) {
            // Without a server that keeps the connection, the browser asks again after `retry`.
            (_, "/events") => Response::new(200, "text/event-stream", format!("retry: 500\n\n{}", self.event().0))
                // Otherwise nginx holds the events back.
                .with_header("X-Accel-Buffering", "no"),
            (Subject::Application(_), "/") => page::response(&page::APPLICATION.replace("<!--links-->", &self.links)),
            (Subject::Cluster(_), "/") => page::response(&page::CLUSTER.replace("<!--links-->", &self.links)),
            (Subject::Application(_), "/status") | (Subject::Cluster(_), "/cluster") => {
                Response::new(200, "application/json", self.json().0)
            }
            (Subject::Application(application), "/metrics") => metrics(application.metrics()),
            (Subject::Cluster(member), "/metrics") => metrics(member.metrics()),
            (Subject::Cluster(member), "/status") => member
                .tasks()
                .values()
                .next()
                .map_or_else(|| Response::text(503, "this process runs no task"), |task| task.page(path)),
            (Subject::Cluster(_), _) => match self.task_at(path) {
                Some((number, _, "")) => Response::text(308, "").with_header("Location", format!("{number}/")),
                Some((_, task, path)) => task.page(path),
                None => missing(),
            },
            (Subject::Application(_), _) => missing(),
        }
    }

    /// Returns the number and the console of the task that a path is below, and the rest of the path.
    pub(crate) fn task_at<'p>(&self, path: &'p str) -> Option<(u32, Console, &'p str)> {
        let (Subject::Cluster(member), rest) = (&self.subject, path.strip_prefix("/tasks/")?) else { return None };
        let (number, rest) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let number = number.parse().ok()?;
        let links = "<a href=\"../../\">All tasks</a>".into();
        Some((number, Console { links, ..member.tasks().remove(&number)? }, rest))
    }

    /// Returns the state as a server-sent event, and whether it is the last one.
    pub(crate) fn event(&self) -> (String, bool) {
        let (json, is_last) = self.json();
        (format!("data: {json}\n\n"), is_last)
    }

    pub(crate) fn access(&self) -> &Access {
        &self.access
    }

    fn json(&self) -> (String, bool) {
        let (json, is_last) = match &self.subject {
            Subject::Application(application) => {
                let status = application.status();
                let is_last = status.phase == Phase::Stopped;
                (serde_json::to_string(&Shown { summary: Summary::of(&status), status }), is_last)
            }
            Subject::Cluster(member) => {
                let here: Vec<u32> = member.tasks().into_keys().collect();
                (serde_json::to_string(&serde_json::json!({ "overview": member.overview(), "here": here })), false)
            }
        };
        (json.unwrap_or_else(|error| format!("\"{error}\"")), is_last)
    }

    fn mounted(&self) -> MutexGuard<'_, Mounted> {
        self.mounted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn mounted_at(&self, path: &str) -> Option<Arc<Handler>> {
        let is_below =
            |mounted: &str| path.strip_prefix(mounted).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        self.mounted().iter().find(|(mounted, _)| is_below(mounted)).map(|(_, handler)| handler.clone())
    }
}

fn ready(status: &Status) -> Result<(), String> {
    match status.phase {
        Phase::Running if status.ready => Ok(()),
        Phase::Running => Err("the positions of the inputs are not known yet".into()),
        _ => Err(Summary::of(status).verdict.sentence),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::Wait;

    struct Fixed(Status);

    impl Application for Fixed {
        fn status(&self) -> Status {
            self.0.clone()
        }

        fn metrics(&self) -> String {
            "millpond_batches_total 3\n".into()
        }
    }

    fn console(status: Status) -> Console {
        Console::new(Arc::new(Fixed(status)), Access::new())
    }

    fn get(console: &Console, path: &str) -> (u16, String) {
        let response = console.respond(&Request::get(path).with_header("Host", "localhost:4040"));
        (response.status, String::from_utf8(response.body).unwrap())
    }

    #[test]
    fn status_comes_with_its_summary() {
        let console = console(Status { application: "counts".into(), ..Status::default() });
        let (code, body) = get(&console, "/status");
        let json: serde_json::Value = serde_json::from_str(&body).unwrap();
        assert_eq!(
            (code, &json["application"], &json["summary"]["verdict"]["title"]),
            (200, &"counts".into(), &"starting".into())
        );
        assert_eq!(get(&console, "/events"), (200, format!("retry: 500\n\ndata: {body}\n\n")));
        assert_eq!(get(&console, "/metrics"), (200, "millpond_batches_total 3\n".into()));
        assert_eq!(get(&console, "/nothing").0, 404);
    }

    #[test]
    fn links_are_relative_and_escaped() {
        let mut console = console(Status::default());
        console.link("<Q&A>", "/q\"a");
        assert!(get(&console, "/").1.contains(r#"<a href="./q&quot;a">&lt;Q&amp;A></a>"#));
    }

    #[test]
    fn the_console_only_reads() {
        let mut request = Request::get("/").with_header("Host", "localhost");
        for method in ["POST", "PUT", "DELETE", "get"] {
            request.method = method.into();
            assert_eq!(console(Status::default()).respond(&request).status, 405, "{method}");
        }
    }

    #[test]
    fn only_what_a_restart_can_help_fails_the_liveness_probe() {
        let running = Status { phase: Phase::Running, now_ms: 100_000, active_ms: 99_000, ..Status::default() };
        assert_eq!(get(&console(running.clone()), "/livez").0, 200);
        let hung = Status { active_ms: 10_000, ..running };
        assert_eq!(get(&console(hung.clone()), "/livez").0, 503);
        let waits = Status { waits: vec![Wait { what: "space on the disk".into(), ..Wait::default() }], ..hung };
        assert_eq!(get(&console(waits), "/livez").0, 200);
    }

    #[test]
    fn readiness_needs_positions_and_says_what_is_missing() {
        assert_eq!(get(&console(Status::default()), "/readyz"), (503, "Starting.".into()));
        let running = Status { phase: Phase::Running, ..Status::default() };
        assert_eq!(get(&console(running.clone()), "/readyz").0, 503);
        assert_eq!(get(&console(Status { ready: true, ..running }), "/readyz"), (200, "ok".into()));
    }

    #[test]
    fn probes_need_no_token_but_give_no_reasons_without_it() {
        let console = Console::new(Arc::new(Fixed(Status::default())), Access::new().token("secret"));
        assert_eq!(get(&console, "/readyz"), (503, "no".into()));
        assert_eq!(get(&console, "/status").0, 401);
    }

    #[test]
    fn mounted_pages_are_behind_the_same_rules() {
        let console = console(Status::default());
        console.mount("/sql", |request| Response::text(200, format!("{} {}", request.method, request.path())));
        console.mount("/broken", |_| panic!("on purpose"));
        assert_eq!(get(&console, "/sql/tables"), (200, "GET /sql/tables".into()));
        assert_eq!(get(&console, "/sqlite").0, 404);
        assert_eq!(get(&console, "/broken").0, 500);
        assert_eq!(console.respond(&Request::get("/sql").with_header("Host", "evil.example")).status, 421);
    }
}
