//! Signed requests to services of AWS other than S3, with the credentials that S3 has.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millpond_connector::{Error, ErrorKind, Result};
pub use object_store::aws::AwsCredential;
use object_store::aws::{AmazonS3, AmazonS3ConfigKey, AwsAuthorizer};
use object_store::client::HttpRequestBody;

use crate::location::s3_builder;
use crate::requests::Requests;

/// Maximum time of a request.
const LIMIT: Duration = Duration::from_secs(30);

/// A client of one service in one region.
pub struct AwsClient {
    requests: Requests,
    http: reqwest::Client,
    /// Knows where the credentials come from, and renews them.
    credentials: AmazonS3,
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
        let invalid = |what: &str| Error::new(ErrorKind::Configuration, format!("{service}: {what}"));
        let builder = s3_builder(settings).map_err(|error| invalid("a setting is invalid").with_source(error))?;
        let region = builder.get_config_value(&AmazonS3ConfigKey::Region).ok_or_else(|| invalid("set aws_region"))?;
        let endpoint = builder.get_config_value(&AmazonS3ConfigKey::Endpoint);
        let endpoint = endpoint.unwrap_or_else(|| format!("https://{service}.{region}.amazonaws.com"));
        let requests = Requests::start()?;
        let credentials = builder.with_bucket_name("unused").build();
        let http = reqwest::Client::builder().timeout(LIMIT).build();
        Ok(AwsClient {
            requests,
            http: http.map_err(|error| invalid("cannot set up TLS").with_source(error))?,
            credentials: credentials.map_err(|error| invalid("a setting is invalid").with_source(error))?,
            region,
            service,
            endpoint,
        })
    }

    /// Calls an action of the service with a JSON document. Returns the status and the answer.
    ///
    /// # Errors
    /// [`ErrorKind::Retry`] if there is no answer. [`ErrorKind::Configuration`] without credentials.
    pub fn call(&self, action: &str, body: String) -> Result<(u16, Bytes)> {
        let generic = |source| object_store::Error::Generic { store: "AWS", source };
        self.requests.run(&format!("{}: {action} failed", self.service), async {
            let credential = self.credentials.credentials().get_credential().await?;
            let request = http::Request::post(&self.endpoint)
                .header("content-type", "application/x-amz-json-1.1")
                .header("x-amz-target", action)
                .body(HttpRequestBody::from(body.clone()));
            let mut request = request.map_err(|error| generic(error.into()))?;
            AwsAuthorizer::new(&credential, self.service, &self.region).try_authorize(&mut request, None)?;
            let sent = self.http.post(&self.endpoint).headers(request.headers().clone()).body(body).send().await;
            let answer = sent.map_err(|error| generic(error.into()))?;
            let status = answer.status().as_u16();
            Ok((status, answer.bytes().await.map_err(|error| generic(error.into()))?))
        })
    }

    /// Returns the region, and credentials that are valid now.
    ///
    /// # Errors
    /// Like [`call`](Self::call).
    pub fn credentials(&self) -> Result<(&str, Arc<AwsCredential>)> {
        let what = format!("{}: cannot get credentials of AWS", self.service);
        Ok((&self.region, self.requests.run(&what, self.credentials.credentials().get_credential())?))
    }

    /// Ends the request under way, and all later ones, with an error.
    pub fn cancel(&self) {
        self.requests.cancel();
    }
}
