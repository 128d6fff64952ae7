//! Faults of the broker and of the way to it, which all processes meet at once.

use std::time::Duration;

use millpond_chaos::broker::{self, KafkaBroker, KafkaCluster};
use millpond_chaos::{Finding, Request, Result};

use super::Processes;

const SECOND: Duration = Duration::from_secs(1);
/// Longer than the controller waits for a broker, so that the others take over its partitions.
const ABSENCE: Duration = Duration::from_secs(15);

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

/// One of three brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BrokerRole {
    /// It has all transactions and groups at the moment.
    Coordinator,
    /// There is only one, so no leader is elected while it is away.
    Controller,
}

type Action = fn(&KafkaBroker) -> std::result::Result<(), broker::Error>;

impl Processes {
    /// Like [`start`](Self::start), with three replicas of input and output. Further events kill and freeze a [`BrokerRole`].
    ///
    /// # Errors
    /// If a process cannot be started.
    pub fn start_on_three(
        brokers: &'static KafkaCluster,
        processes: usize,
        tasks: u32,
        copies: (usize, usize),
        seed: u64,
    ) -> Result<Processes> {
        Processes::start_on((brokers.broker(1), Some(brokers)), None, processes, tasks, copies, seed)
    }

    /// Returns when the broker is back, and has caught up.
    pub(super) fn take_away(&mut self, role: BrokerRole, begin: Action, end: Action) -> Result<()> {
        let brokers = self.brokers.ok_or_else(|| Finding::new("there is only one broker"))?;
        let number = if role == BrokerRole::Controller { Some(1) } else { brokers.leader("__transaction_state", 0) };
        let broker = brokers.broker(number.ok_or_else(|| Finding::new("transactions have no coordinator"))?);
        // The fault meets open transactions. No input follows, because its producer would wait for the broker too.
        self.write(200)?;
        begin(broker)?;
        std::thread::sleep(ABSENCE);
        end(broker)?;
        Ok(brokers.wait_in_sync()?)
    }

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
