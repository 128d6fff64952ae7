//! The HTTP client for the risk service and the bank, and a mock of both.

use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, Request};
use axum::routing::post;
use axum::{Json, Router};
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use millpond::BoxError;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::net::TcpListener;

use crate::pipeline::Payment;

const MAX_ANSWER_BYTES: usize = 1 << 16;

#[derive(Clone)]
pub struct Partners {
    url: String,
    client: Client<HttpConnector, Body>,
}

impl Partners {
    pub fn at(url: String) -> Self {
        Partners { url, client: Client::builder(TokioExecutor::new()).build_http() }
    }

    /// Returns the risk, from 0 to 100.
    pub async fn score(self, payment: Payment) -> Result<u8, BoxError> {
        self.post("/score", &payment.id, &payment).await
    }

    /// Returns a receipt, unless the bank declines. The bank must charge only once for each `key`.
    pub async fn charge(self, key: String, payment: Payment) -> Result<Option<String>, BoxError> {
        self.post("/charges", &key, &payment).await
    }

    /// An error makes the pipeline try again.
    pub async fn post<A: DeserializeOwned>(&self, path: &str, key: &str, body: &impl Serialize) -> Result<A, BoxError> {
        let request = Request::post(format!("{}{path}", self.url)).header("content-type", "application/json");
        let response =
            self.client.request(request.header("idempotency-key", key).body(serde_json::to_vec(body)?.into())?).await?;
        if !response.status().is_success() {
            return Err(format!("{path} has answered {}", response.status()).into());
        }
        Ok(serde_json::from_slice(&to_bytes(Body::new(response.into_body()), MAX_ANSWER_BYTES).await?)?)
    }
}

/// Starts partners that find amounts above 1000 too risky, and decline the card `expired`.
pub async fn mock() -> Result<Partners, BoxError> {
    async fn score(Json(payment): Json<Payment>) -> Json<u8> {
        Json(if payment.amount > 1000.into() { 99 } else { 1 })
    }
    async fn charge(headers: HeaderMap, Json(payment): Json<Payment>) -> Json<Option<String>> {
        let key = headers.get("idempotency-key").and_then(|key| key.to_str().ok());
        Json(key.filter(|_| payment.card != "expired").map(|key| format!("receipt-{key}")))
    }
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let partners = Partners::at(format!("http://{}", listener.local_addr()?));
    tokio::spawn(
        axum::serve(listener, Router::new().route("/score", post(score)).route("/charges", post(charge))).into_future(),
    );
    Ok(partners)
}
