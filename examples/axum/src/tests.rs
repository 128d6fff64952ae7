//! Uses the service over HTTP, on a runtime with one thread.

use axum::body::{Body, to_bytes};
use axum::http::Request;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use serde_json::json;

use super::*;

/// Returns when the head of the response has arrived.
async fn open(method: &str, url: String) -> Result<(StatusCode, Body), BoxError> {
    let request = Request::builder().method(method).uri(url).body(Body::empty())?;
    let response = Client::builder(TokioExecutor::new()).build_http().request(request).await?;
    Ok((response.status(), Body::new(response.into_body())))
}

async fn text((_, body): (StatusCode, Body)) -> Result<String, BoxError> {
    Ok(String::from_utf8(to_bytes(body, usize::MAX).await?.into())?)
}

#[tokio::test]
async fn a_payment_is_charged_or_refused_once_also_if_it_is_repeated_after_a_restart() -> Result<(), BoxError> {
    let place = tempfile::tempdir()?;
    let first = [
        ("1", "ada", "0.10", Ok("0.10")),
        ("1", "ada", "0.10", Ok("0.10")),
        ("2", "ada", "5000", Err("403")),
        ("3", "ada", "1000", Ok("1000.10")),
        ("4", "ada", "1000", Err("402")),
    ];
    let second = [
        ("1", "ada", "0.10", Ok("0.10")),
        ("4", "ada", "1000", Err("402")),
        ("5", "ada", "999.90", Ok("2000.00")),
        ("6", "ada", "0.01", Err("402")),
        ("7", "expired", "1", Ok("1")),
    ];
    let statuses: [&[&str]; 2] =
        [&["charged", "too_risky", "charged", "over_limit"], &["charged", "over_limit", "declined"]];
    for (payments, statuses) in [first, second].into_iter().zip(statuses) {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let (url, (stop, stopped)) =
            (format!("http://{}", listener.local_addr()?), tokio::sync::oneshot::channel::<()>());
        let client = async move {
            let (service, results) = (Partners::at(url.clone()), open("GET", format!("{url}/results")).await?);
            let pay = async |key, card, amount| {
                service.post::<String>("/payments", key, &json!({"card": card, "amount": amount})).await
            };
            for (key, card, amount, expected) in payments {
                let answer = pay(key, card, amount).await;
                match expected {
                    Ok(balance) => assert_eq!(answer?, balance),
                    Err(status) => assert!(answer.is_err_and(|error| error.to_string().contains(status)), "{key}"),
                }
            }
            assert!(pay("8", "ada", "-1").await.is_err_and(|error| error.to_string().contains("400")));
            let pages = [
                ("balances/bob", "\"0\""),
                ("pipeline/", "</html>"),
                ("pipeline/status", "\"payments\""),
                ("pipeline/events", "data: {"),
            ];
            for (path, part) in pages {
                assert!(text(open("GET", format!("{url}/{path}")).await?).await?.contains(part), "{path}");
            }
            assert_eq!(open("POST", format!("{url}/pipeline/status")).await?.0, 405);
            drop(stop);
            text(results).await
        };
        let ((), results) = tokio::try_join!(serve(listener, place.path(), partners::mock().await?, stopped), client)?;
        assert!(
            results.matches("data: ").count() == statuses.len()
                && statuses.iter().all(|status| results.contains(status)),
            "{results}"
        );
    }
    Ok(())
}
