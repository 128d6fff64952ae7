//! The driver as an actor: first its recovery, then one step per message or batch time, until the context stops.

use std::time::Instant;

use super::start::Opened;
use super::{Driver, Flow};
use crate::runtime::mailbox::Mailbox;
use crate::threads::actor::Actor;

pub(crate) enum Lifecycle {
    Opened(Box<Opened>, Mailbox),
    Running(Box<Driver>),
    Over,
}

impl Lifecycle {
    fn go_on(self) -> Lifecycle {
        let (driver, flow) = match self {
            Lifecycle::Opened(context, mailbox) => {
                let Some(mut driver) = context.recover(mailbox) else { return Lifecycle::Over };
                let flow = driver.begin();
                (Box::new(driver), flow)
            }
            Lifecycle::Running(mut driver) => {
                let flow = driver.step();
                (driver, flow)
            }
            Lifecycle::Over => return Lifecycle::Over,
        };
        match flow {
            Flow::Continue(()) => Lifecycle::Running(driver),
            Flow::Break(failure) => {
                let failure = failure.map(|error| driver.blame_at_end(error));
                failure.iter().for_each(|error| driver.verify_after(error));
                driver.finish(failure);
                Lifecycle::Over
            }
        }
    }
}

impl Actor for Lifecycle {
    fn is_ready(&self) -> bool {
        match self {
            Lifecycle::Opened(..) => true,
            Lifecycle::Running(driver) => driver.is_ready(),
            Lifecycle::Over => false,
        }
    }

    fn due(&self) -> Option<Instant> {
        match self {
            Lifecycle::Running(driver) => driver.due(),
            _ => None,
        }
    }

    fn step(&mut self) -> bool {
        *self = std::mem::replace(self, Lifecycle::Over).go_on();
        !matches!(self, Lifecycle::Over)
    }
}
