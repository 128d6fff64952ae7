//! The clock and the partners of the soak. Their memory does not grow.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use axum::{Json, Router};
use millpond::BoxError;
use millpond_connector::clock::{Clock, SystemClock};

use crate::partners::Partners;
use crate::pipeline::Payment;

pub struct World {
    pub hours: AtomicUsize,
    pub is_away: AtomicBool,
    system: SystemClock,
    paused_at_ms: AtomicU64,
    /// For each payment, the hash of the key under which it was charged.
    keys: Vec<OnceLock<u64>>,
}

impl World {
    pub fn new(payments: usize) -> Self {
        World {
            hours: 0.into(),
            is_away: false.into(),
            system: SystemClock::new(),
            paused_at_ms: u64::MAX.into(),
            keys: vec![OnceLock::new(); payments],
        }
    }

    /// No batch begins during a pause.
    pub fn pause(&self, is_paused: bool) {
        self.paused_at_ms.store(if is_paused { self.now_ms() } else { u64::MAX }, Relaxed);
    }

    pub async fn partners(self: &Arc<Self>) -> Result<Partners, BoxError> {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let partners = Partners::at(format!("http://{}", listener.local_addr()?));
        let score = post(async |State(world): State<Arc<World>>| world.answer(1));
        let router = Router::new().route("/score", score).route("/charges", post(charge)).with_state(self.clone());
        tokio::spawn(axum::serve(listener, router).into_future());
        Ok(partners)
    }

    fn answer<T>(&self, answer: T) -> Answer<T> {
        if self.is_away.load(Relaxed) { Err(StatusCode::SERVICE_UNAVAILABLE) } else { Ok(Json(answer)) }
    }
}

type Answer<T> = Result<Json<T>, StatusCode>;

/// Declines a payment that it knows under another key. In an outage, it charges and loses the answer.
async fn charge(
    State(world): State<Arc<World>>,
    headers: HeaderMap,
    Json(payment): Json<Payment>,
) -> Answer<Option<String>> {
    let key = BuildHasherDefault::<DefaultHasher>::new().hash_one(&headers["idempotency-key"]);
    let first = payment.id.parse().map(|id: usize| *world.keys[id].get_or_init(|| key));
    world.answer((first == Ok(key)).then_some(payment.id))
}

impl Clock for World {
    fn now_ms(&self) -> u64 {
        self.system.now_ms().min(self.paused_at_ms.load(Relaxed))
    }

    fn until(&self, time_ms: u64) -> Option<Duration> {
        Some(Duration::from_millis(time_ms.saturating_sub(self.now_ms())))
    }

    fn wall_ms(&self) -> u64 {
        self.now_ms() + 3_600_000 * self.hours.load(Relaxed) as u64
    }
}
