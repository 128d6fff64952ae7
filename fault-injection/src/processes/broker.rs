//! Faults of the broker and of the way to it, which all processes meet at once.

use std::time::Duration;

use millpond_chaos::{Finding, Request, Result};

use super::Processes;

const SECOND: Duration = Duration::from_secs(1);

/// A fault of the broker, or of the proxy in front of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BrokerFault {
    /// SIGKILL and a restart: at a random time, before a commit arrives, or before its response does.
    Killed,
    /// SIGSTOP for a second.
    Frozen,
    /// Every request and response is delayed by up to 30 ms.
    NetworkSlow,
    /// All connections are cut five times.
    NetworkCut,
    /// All connections are refused for two seconds.
    NetworkAway,
    /// A commit request loses its connection, and arrives later.
    CommitDelayed,
    /// The response to records or to a commit is lost with its connection. The request arrives again later.
    AnswerLost,
    /// A request with records or offsets arrives twice.
    Repeated,
}

impl BrokerFault {
    pub(super) const ALL: [BrokerFault; 8] = {
        use BrokerFault::*;
        [Killed, Frozen, NetworkSlow, NetworkCut, NetworkAway, CommitDelayed, AnswerLost, Repeated]
    };
}

impl Processes {
    /// Returns when the fault is over.
    pub(super) fn disturb_broker(&mut self, fault: BrokerFault) -> Result<()> {
        let broker = self.broker;
        let proxy = broker.proxy().ok_or_else(|| Finding::new("the broker has no proxy"))?;
        let mut time = SECOND;
        match fault {
            BrokerFault::Killed => {
                match self.dice.below(3) {
                    0 => proxy.keep_back_and_refuse(Request::EndTransaction),
                    1 => proxy.lose_answer_and_refuse(Request::EndTransaction),
                    _ => {}
                }
                self.calm(SECOND / 2)?;
                self.report.requests += u64::from(proxy.has_caught());
                broker.kill()?;
                proxy.calm();
                broker.restart()?;
            }
            BrokerFault::Frozen => {
                broker.pause()?;
                // The duration is the fault.
                std::thread::sleep(SECOND);
                broker.resume()?;
            }
            BrokerFault::NetworkSlow => {
                proxy.delay(Duration::from_millis(30));
                time = 4 * SECOND;
            }
            BrokerFault::NetworkCut => {
                for _ in 0..5 {
                    proxy.cut();
                    self.calm(SECOND / 4)?;
                }
            }
            BrokerFault::NetworkAway => {
                proxy.refuse(true);
                time = 2 * SECOND;
            }
            BrokerFault::CommitDelayed => proxy.keep_back(Request::EndTransaction),
            BrokerFault::AnswerLost => {
                proxy.lose_answer(*self.dice.one_of(&[Request::Produce, Request::EndTransaction]))
            }
            BrokerFault::Repeated => proxy.repeat(*self.dice.one_of(&[Request::Produce, Request::Offsets])),
        }
        self.calm(time)?;
        self.report.requests += u64::from(proxy.has_caught());
        proxy.deliver()?;
        proxy.calm();
        Ok(())
    }
}
