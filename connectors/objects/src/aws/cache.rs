//! Passes credentials between `reqsign` and `object_store`, and renews them before they expire.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use object_store::CredentialProvider;
use object_store::aws::{AwsCredential, AwsCredentialProvider};
use reqsign_aws_v4::Credential;
use reqsign_core::time::Timestamp;
use reqsign_core::{Context, Error, ErrorKind, ProvideCredential, ProvideCredentialDyn, SigningCredential};
use tokio::sync::Mutex;

/// Credentials are renewed this long before they expire.
const MARGIN: Duration = Duration::from_secs(300);
/// Minimum time between two renewals of credentials that are still valid.
const PAUSE: Duration = Duration::from_secs(30);

pub(super) struct Cache {
    /// Names the source in messages.
    what: String,
    context: Context,
    provider: Box<dyn ProvideCredentialDyn<Credential = Credential>>,
    /// With the time of the last attempt to renew them.
    last: Mutex<Option<(Credential, Timestamp)>>,
}

impl fmt::Debug for Cache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The context has the environment, with its secrets.
        f.write_str(&self.what)
    }
}

impl Cache {
    pub(super) fn of(
        what: &str,
        context: Context,
        provider: impl ProvideCredential<Credential = Credential>,
    ) -> Arc<Self> {
        Arc::new(Cache { what: what.into(), context, provider: Box::new(provider), last: Mutex::default() })
    }

    pub(super) async fn at(&self, now: Timestamp) -> reqsign_core::Result<Credential> {
        let mut last = self.last.lock().await;
        let valid = last.clone().filter(|(credential, _)| credential.is_valid_at(now));
        if let Some((credential, asked)) = &valid
            && (credential.is_valid_at(now + MARGIN) || now < *asked + PAUSE)
        {
            return Ok(credential.clone());
        }
        let new = self.provider.provide_credential_dyn(&self.context).await.and_then(|new| {
            new.filter(|new| new.is_valid_at(now))
                .ok_or_else(|| Error::credential_invalid("they are missing or have expired"))
        });
        let credential = match (new, valid) {
            (Err(error), Some((credential, _))) => {
                tracing::warn!(%error, source = self.what, "cannot renew credentials of AWS, which expire soon");
                credential
            }
            (new, _) => new?,
        };
        Ok(last.insert((credential, now)).0.clone())
    }
}

#[async_trait::async_trait]
impl CredentialProvider for Cache {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let found = self.at(Timestamp::now()).await.map_err(|error| {
            let source = format!("cannot get the credentials of {}: {error}", self.what).into();
            match error.is_retryable() || error.kind() == ErrorKind::Unexpected {
                true => object_store::Error::Generic { store: "AWS", source },
                false => object_store::Error::Unauthenticated { path: "AWS".into(), source },
            }
        })?;
        Ok(Arc::new(AwsCredential {
            key_id: found.access_key_id,
            secret_key: found.secret_access_key,
            token: found.session_token,
        }))
    }
}

/// The credentials with which a role is assumed.
#[derive(Debug)]
pub(super) struct Source(pub(super) AwsCredentialProvider);

impl ProvideCredential for Source {
    type Credential = Credential;

    async fn provide_credential(&self, _: &Context) -> reqsign_core::Result<Option<Credential>> {
        let found = self.0.get_credential().await.map_err(|error| match error {
            object_store::Error::Unauthenticated { source, .. } => Error::credential_invalid(source.to_string()),
            error => Error::unexpected(error.to_string()),
        })?;
        Ok(Some(Credential {
            access_key_id: found.key_id.clone(),
            secret_access_key: found.secret_key.clone(),
            session_token: found.token.clone(),
            // The source has its own cache, so the signer must ask it each time.
            expires_in: Some(Timestamp::now() + Duration::from_secs(60)),
        }))
    }
}
