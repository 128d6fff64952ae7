//! One customer: its usage, its credit and its invoices.

use std::collections::{BTreeMap, BTreeSet};

use chrono::{DateTime, DurationRound, TimeDelta, Utc};
use millpond::BoxError;
use millpond::collections::{List, Map, SortedMap};
use millpond::entity::Lookup;
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};

use crate::records::{Aggregation, Alert, CloudEvent, Command, Contract, InvoiceLine, Meter, Plan, Price, Reply};

/// A meter counts at most this many events of the history in one call, so that a backfill does not hold up the credit checks.
const EVENTS_AT_ONCE: usize = 1000;
/// How long the events of an unknown customer wait for its contract.
const UNKNOWN: TimeDelta = TimeDelta::days(1);

type Time = DateTime<Utc>;
pub(crate) type Call<'a> = millpond::entity::Call<'a, String, ((String, Reply), InvoiceLine, Alert)>;

millpond::entity! {
    pub(crate) struct Customer {
        account: Account,
        history: List<CloudEvent>,
        /// By meter and minute.
        pub(crate) minutes: SortedMap<(String, Time), Decimal>,
        /// What the meters of unique values have seen in each minute, and in each period.
        pub(crate) in_minutes: SortedMap<(String, Time, String), ()>,
        in_periods: Map<(String, Time, String)>,
        /// By period and meter.
        lines: Map<(Time, String), Line>,
    }
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Account {
    contract: Option<Contract>,
    /// Units of credit by the times at which they expire, in ms.
    grants: BTreeMap<i64, Decimal>,
    /// How many events of the history each meter has counted. A new meter begins at 0, which backfills it.
    counted: BTreeMap<String, usize>,
    /// The lines with usage that is not billed yet.
    unbilled: BTreeSet<(Time, String)>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Line {
    used: Decimal,
    billed: Decimal,
    charged: Decimal,
    /// That of the first invoice. Corrections keep it.
    unit_price: Option<Decimal>,
    revision: u32,
    is_alerted: bool,
}

/// What the calls of all customers share.
#[derive(Clone, Copy)]
pub(crate) struct Billing {
    pub(crate) plans: Lookup<String, Plan>,
    /// How long after its end a period is billed.
    pub(crate) grace: TimeDelta,
}

impl Billing {
    pub(crate) fn sign(
        self,
        call: &mut Call,
        contract: Option<Contract>,
        customer: &mut Customer,
    ) -> Result<(), BoxError> {
        if contract.is_none() {
            call.remove();
        }
        customer.account.contract = contract;
        call.set_timer(call.time());
        Ok(())
    }

    pub(crate) fn record(self, call: &mut Call, event: CloudEvent, customer: &mut Customer) -> Result<(), BoxError> {
        if !call.exists() {
            set_timer(call, time_of(call.time().as_ms()) + UNKNOWN);
        }
        customer.history.push(event);
        self.count(call, customer).map(drop)
    }

    /// Continues a backfill, bills what is due, and waits for the end of the next period.
    pub(crate) fn wake(self, call: &mut Call, customer: &mut Customer) -> Result<(), BoxError> {
        // Unlike the time of the batch, that of the timer is complete: all events that had arrived by then are in the history.
        let now = time_of(call.timer_ms().unwrap_or_default());
        let Some(contract) = customer.account.contract.clone() else {
            call.remove();
            return Ok(());
        };
        if let Some(next) = contract.bounds.iter().find(|end| **end + self.grace > now) {
            set_timer(call, *next + self.grace);
        }
        let Some(plan) = self.count(call, customer)? else { return Ok(()) };
        let is_due = |(period, meter): &(Time, String)| {
            plan.contains_key(meter) && self.close(&contract, *period).is_some_and(|close| close <= now)
        };
        for key in customer.account.unbilled.extract_if(.., is_due) {
            let line = customer.lines.get_or_default(key.clone());
            let ((period, meter), revision) = (key, line.revision);
            let unit_price = *line.unit_price.get_or_insert(plan[&meter].0.unit_price);
            let charged = line.used.checked_mul(unit_price).ok_or("an amount is out of range")?.round_dp(2);
            let (quantity, amount) = (line.used - line.billed, charged - line.charged);
            call.emit(InvoiceLine {
                customer: call.key().clone(),
                period,
                meter,
                revision,
                quantity,
                unit_price,
                amount,
            });
            (line.billed, line.charged, line.revision) = (line.used, charged, revision + 1);
        }
        Ok(())
    }

    /// Lets each meter count the events that it lacks. Returns the plan if none is left.
    fn count(self, call: &mut Call, customer: &mut Customer) -> Result<Option<Plan>, BoxError> {
        let Some(contract) = customer.account.contract.clone() else { return Ok(None) };
        let (plan, mut is_behind) = (call.row(self.plans, &contract.plan).unwrap_or_default(), false);
        for (slug, charge) in &plan {
            let first = customer.account.counted.get(slug).copied().unwrap_or(0);
            let events = Vec::from_iter(customer.history.range(first..first + EVENTS_AT_ONCE));
            for event in events.iter().filter(|event| event.kind == charge.1.event_type) {
                self.add(call, customer, &contract, charge, event)?;
            }
            customer.account.counted.insert(slug.clone(), first + events.len());
            is_behind |= first + events.len() < customer.history.len();
        }
        if is_behind {
            call.set_timer(call.time().as_ms() + 1);
        }
        Ok((!is_behind).then_some(plan))
    }

    fn add(
        self,
        call: &mut Call,
        customer: &mut Customer,
        contract: &Contract,
        (price, meter): &(Price, Meter),
        event: &CloudEvent,
    ) -> Result<(), BoxError> {
        let Some(&period) = contract.bounds.iter().rfind(|start| **start <= event.time) else { return Ok(()) };
        let (slug, minute) = (|| meter.slug.clone(), event.time.duration_trunc(TimeDelta::minutes(1))?);
        let value =
            event.data.get(&meter.field).map(|value| value.as_str().map_or_else(|| value.to_string(), String::from));
        let value = value.unwrap_or_default();
        let (of_minute, of_period) = match (meter.aggregation, value.parse::<Decimal>()) {
            (Aggregation::Count, _) => (Decimal::ONE, Decimal::ONE),
            (Aggregation::Sum | Aggregation::Max, Ok(number)) if number.abs() <= u64::MAX.into() => (number, number),
            (Aggregation::Sum | Aggregation::Max, _) => return Ok(()),
            (Aggregation::Unique, _) => (
                u8::from(customer.in_minutes.insert((slug(), minute, value.clone()), ()).is_none()).into(),
                u8::from(customer.in_periods.insert((slug(), period, value), ()).is_none()).into(),
            ),
        };
        let combine = |total: &mut Decimal, new: Decimal| {
            *total = if let Aggregation::Max = meter.aggregation { new.max(*total) } else { *total + new }
        };
        combine(customer.minutes.get_or_default((slug(), minute)), of_minute);
        let line = customer.lines.get_or_default((period, slug()));
        combine(&mut line.used, of_period);
        if !line.is_alerted && price.quota.is_some_and(|quota| line.used >= quota * Decimal::new(8, 1)) {
            line.is_alerted = true;
            call.emit(Alert { customer: call.key().clone(), period, meter: slug() });
        }
        if line.used != line.billed && customer.account.unbilled.insert((period, slug())) {
            // Late usage is corrected after a second, together with what else comes by then.
            let soon = time_of(call.time().as_ms()) + TimeDelta::seconds(1);
            self.close(contract, period).into_iter().for_each(|close| set_timer(call, close.max(soon)));
        }
        Ok(())
    }

    /// Returns when a period is billed.
    fn close(self, contract: &Contract, period: Time) -> Option<Time> {
        contract.bounds.iter().find(|end| **end > period).map(|end| *end + self.grace)
    }
}

/// Answers a credit check or a top-up. The credit that expires first is used first.
pub(crate) fn decide(
    call: &mut Call,
    (id, command): (String, Command),
    customer: &mut Customer,
) -> Result<(), BoxError> {
    let (at_ms, Account { contract, grants, .. }) = (call.time().as_ms() as i64, &mut customer.account);
    grants.retain(|expires_ms, _| *expires_ms > at_ms);
    let granted = match command {
        _ if contract.is_none() => false,
        Command::TopUp { units, expires_ms } => {
            *grants.entry(expires_ms).or_default() += units;
            true
        }
        Command::Use { units } if grants.values().sum::<Decimal>() < units => false,
        Command::Use { mut units } => {
            for left in grants.values_mut() {
                let part = units.min(*left);
                (*left, units) = (*left - part, units - part);
            }
            true
        }
    };
    grants.retain(|expires_ms, left| *expires_ms > at_ms && !left.is_zero());
    call.emit((id, Reply { granted, balance: grants.values().sum(), at_ms }));
    Ok(())
}

fn time_of(ms: u64) -> Time {
    DateTime::UNIX_EPOCH + TimeDelta::milliseconds(ms as i64)
}

fn set_timer(call: &mut Call, at: Time) {
    call.set_timer(at.timestamp_millis().max(0) as u64);
}
