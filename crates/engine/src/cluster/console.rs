//! The console of a process in a cluster: the whole application, and below it the page of each task that runs here.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use millpond_console::{ClusterHealth, ClusterMember, Console, Level, Overview, Server, Verdict};

use super::running::{RunningCluster, State};
use crate::runtime::task::heartbeat::{Concern, Heartbeat};
use millpond_connector::clock::{Clock, SystemClock};
use millpond_connector::error::Result;
use millpond_connector::source::without_record;

/// Time between two looks at the headlines of the tasks.
const JUDGE_EVERY: Duration = Duration::from_secs(2);

/// Adds to a heartbeat what the consoles of the other processes show.
pub(super) fn describe(me: &mut Heartbeat, judged: &mut Option<Instant>, state: &State, now: Instant) {
    let reachable = |address: SocketAddr| match address.ip().is_unspecified() {
        true => Some(SocketAddr::new(me.port?.ip(), address.port())),
        false => Some(address),
    };
    me.console = state.console_address.and_then(reachable);
    if judged.is_some_and(|judged| now < judged + JUDGE_EVERY) {
        return;
    }
    let now_ms = SystemClock::new().wall_ms();
    let concerns = state.slots.iter().filter_map(|(task, slot)| {
        let Verdict { level, sentence, since_ms, .. } = slot.owned()?.console.get()?.verdict();
        let seconds = since_ms.map_or(0, |since_ms| now_ms.saturating_sub(since_ms) / 1000);
        (level != Level::Good).then(|| Concern { is_bad: level == Level::Bad, seconds, task: *task, sentence })
    });
    (me.concern, *judged) = (concerns.max(), Some(now));
}

struct Shown(RunningCluster);

impl ClusterMember for Shown {
    fn overview(&self) -> Overview {
        let (status, state) = (self.0.status(), self.0.0.lock());
        let living = || state.roster.all().filter(|(.., is_alive)| *is_alive).map(|(_, member, _)| member);
        let names_trouble = status.tasks.iter().any(|task| task.trouble.is_some());
        let [_, changing, without_process] = status.counts();
        let worst = living().filter_map(|member| member.concern.as_ref()).max().map(|concern| {
            let level = if concern.is_bad { Level::Bad } else { Level::Warning };
            let since_ms = Some(SystemClock::new().wall_ms().saturating_sub(1000 * concern.seconds));
            (concern.task, Verdict { since_ms, ..Verdict::new(level, "", &concern.sentence) })
        });
        let running = status.tasks.iter().filter(|task| task.owner.is_some());
        let health = ClusterHealth {
            sentence: status.verdict(),
            has_trouble: names_trouble || without_process > 0,
            names_trouble,
            is_changing: changing > 0,
            worst,
            lags: running.map(|task| (task.number, task.lag_records)).collect(),
            failure: state.last_error.as_deref().map(without_record),
        };
        Overview {
            verdict: health.verdict(),
            has_failed: state.last_error.is_some(),
            consoles: living()
                .filter_map(|member| Some((member.address.clone(), member.console?.to_string())))
                .collect(),
            tables: status.tables().into(),
            application: status.application,
        }
    }

    fn tasks(&self) -> BTreeMap<u32, Console> {
        self.0.tasks().into_iter().map(|(number, task)| (number, task.console())).collect()
    }

    fn metrics(&self) -> String {
        self.0.prometheus()
    }

    fn why_not_ready(&self) -> Option<String> {
        self.0.missing(&self.0.0.lock())
    }

    fn is_leaving(&self) -> bool {
        self.0.0.lock().stop.is_some()
    }
}

impl RunningCluster {
    /// Returns the console without a server, like `Running::console`.
    pub(crate) fn console(&self) -> Console {
        self.0.tasks.console.console(|access| Console::of_cluster(Arc::new(Shown(self.clone())), access))
    }

    /// Returns the address of the console, if it has a server.
    pub(crate) fn console_address(&self) -> Option<SocketAddr> {
        self.0.lock().console_address
    }

    pub(super) fn serve_console(&self) -> Result<Option<Server>> {
        if !self.0.tasks.runtime.has_threads() {
            return Ok(None);
        }
        let server = self.0.tasks.console.listen(self.console(), &self.0.tasks.settings)?;
        self.0.lock().console_address = server.as_ref().map(Server::address);
        Ok(server)
    }
}
