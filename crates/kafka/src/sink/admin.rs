//! Requests to the cluster's controller. Each one runs to completion on the calling thread.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use rdkafka::admin::{AdminClient, AdminOptions};
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};

use super::client::CallError;
use super::on_demand::OnDemand;
use crate::client::{REQUEST_LIMIT, Reports};

/// An admin client that is created for each request. librdkafka (2.12) keeps sending requests to the first
/// controller that it knew, and waits forever if that one has died.
pub(super) type Admin = OnDemand<AdminClient<Reports>>;

impl Admin {
    /// Sends one request.
    pub(super) fn ask<T, F>(
        &self,
        limit: Duration,
        request: impl FnOnce(&AdminClient<Reports>, &AdminOptions) -> F,
    ) -> Result<T, CallError>
    where
        F: Future<Output = Result<T, KafkaError>>,
    {
        let options = AdminOptions::new().request_timeout(Some(limit)).operation_timeout(Some(REQUEST_LIMIT));
        let client = self.get()?;
        let result = block_on(limit, request(&client, &options));
        drop(client);
        self.close();
        Ok(result?)
    }
}

/// Runs a future on this thread. These are the only async requests of the crate and do not justify a runtime.
fn block_on<T>(limit: Duration, future: impl Future<Output = Result<T, KafkaError>>) -> Result<T, KafkaError> {
    struct Unpark(Thread);
    impl Wake for Unpark {
        fn wake(self: Arc<Self>) {
            self.0.unpark();
        }
    }
    // The request has its own time limit; the extra second covers the delivery.
    let deadline = Instant::now() + limit + Duration::from_secs(1);
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(future);
    loop {
        if let Poll::Ready(result) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
            return result;
        }
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(KafkaError::Global(Code::OperationTimedOut));
        }
        thread::park_timeout(left);
    }
}
