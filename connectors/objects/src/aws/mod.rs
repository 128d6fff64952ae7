//! Signed requests to services of AWS other than S3, with the credentials that S3 has.
//!
//! - `config` merges program, environment and profile
//! - `login` chooses the source of credentials, and `cache` renews them
//! - `host` gives `reqsign` files, HTTP and processes, with limits

mod cache;
mod config;
mod host;
mod login;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use millpond_connector::{Error, ErrorKind, Result};
pub use object_store::aws::AwsCredential;
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::HttpRequestBody;

pub(crate) use self::config::Config;
use crate::requests::Requests;

/// Maximum size of an answer.
const ANSWER_LIMIT_BYTES: usize = 32 << 20;

/// A client of one service in one region.
pub struct AwsClient {
    requests: Requests,
    http: reqwest::Client,
    /// Knows where the credentials come from, and renews them.
    credentials: AwsCredentialProvider,
    region: String,
    service: &'static str,
    endpoint: String,
}

impl AwsClient {
    /// Creates a client. The settings are those of S3. Does not connect.
    ///
    /// # Errors
    /// [`ErrorKind::Configuration`] for an unknown setting, or if no region is set.
    pub fn open(service: &'static str, settings: &[(String, String)]) -> Result<Self> {
        let config = Config::new(settings, crate::settings::environment());
        config.and_then(|config| AwsClient::with(service, &config)).map_err(|error| error.context(service))
    }

    fn with(service: &'static str, config: &Config) -> Result<Self> {
        let region = config.region().ok_or_else(|| Error::new(ErrorKind::Configuration, "set aws_region"))?.to_owned();
        Ok(AwsClient {
            requests: Requests::start()?,
            http: host::client(config)?,
            credentials: login::credentials(config)?,
            endpoint: config.service_endpoint(service, &region),
            region,
            service,
        })
    }

    /// Calls an action of the service with a JSON document. Returns the status and the answer.
    ///
    /// # Errors
    /// [`ErrorKind::Retry`] if there is no answer. [`ErrorKind::Configuration`] without credentials.
    pub fn call(&self, action: &str, body: String) -> Result<(u16, Bytes)> {
        let generic = |source| object_store::Error::Generic { store: "AWS", source };
        self.requests.run(&format!("{}: {action} failed", self.service), async {
            let credential = self.credentials.get_credential().await?;
            let request = http::Request::post(&self.endpoint)
                .header("content-type", "application/x-amz-json-1.1")
                .header("x-amz-target", action)
                .body(HttpRequestBody::from(body.clone()));
            let mut request = request.map_err(|error| generic(error.into()))?;
            AwsAuthorizer::new(&credential, self.service, &self.region).try_authorize(&mut request, None)?;
            let sent = self.http.post(&self.endpoint).headers(request.headers().clone()).body(body).send().await;
            let answer = sent.map_err(|error| generic(error.into()))?;
            let status = answer.status().as_u16();
            Ok((status, host::body(answer, ANSWER_LIMIT_BYTES).await.map_err(generic)?))
        })
    }

    /// Adds a signature to a request that another client sends.
    #[cfg(feature = "iceberg")]
    pub(crate) fn sign(&self, request: &mut http::Request<String>) -> Result<()> {
        let ((region, credential), mut signed) = (self.credentials()?, request.clone().map(HttpRequestBody::from));
        let signing = AwsAuthorizer::new(&credential, self.service, region).try_authorize(&mut signed, None);
        signing.map_err(|error| crate::requests::failed("cannot sign a request", error))?;
        request.headers_mut().clone_from(signed.headers());
        Ok(())
    }

    /// Returns the region, and credentials that are valid now.
    ///
    /// # Errors
    /// Like [`call`](Self::call).
    pub fn credentials(&self) -> Result<(&str, Arc<AwsCredential>)> {
        let what = format!("{}: cannot get credentials of AWS", self.service);
        Ok((&self.region, self.requests.run(&what, self.credentials.get_credential())?))
    }

    /// Ends the request under way, and all later ones, with an error.
    pub fn cancel(&self) {
        self.requests.cancel();
    }
}
