//! Chooses one source of credentials. If it fails, no other one is tried: that would be another identity.
//!
//! `reqsign` has the sources of profiles, and `object_store` those of machines. The chain of `reqsign` is not used, because it
//! continues with the machine's role after a misspelt profile or a failed process.

use std::sync::Arc;

use millpond_connector::{Error, Result};
use object_store::StaticCredentialProvider;
use object_store::aws::{AmazonS3ConfigKey as Key, AwsCredential, AwsCredentialProvider};
use reqsign_aws_v4::{
    AssumeRoleCredentialProvider, AssumeRoleWithWebIdentityCredentialProvider, ECSCredentialProvider,
    ProcessCredentialProvider, RequestSigner, SSOCredentialProvider,
};
use reqsign_core::Signer;

use super::cache::{Cache, Source};
use super::config::{Config, DEFAULT_REGION, Profile, address, invalid, is_on};
use super::host::{Shell, context};

/// Maximum number of roles that are assumed one after the other.
const ROLES_LIMIT: usize = 8;
const KEYS: [Key; 2] = [Key::AccessKeyId, Key::SecretAccessKey];
const CONTAINER: [Key; 2] = [Key::ContainerCredentialsRelativeUri, Key::ContainerCredentialsFullUri];

pub(super) fn credentials(config: &Config) -> Result<AwsCredentialProvider> {
    let is_own =
        KEYS.iter().chain(&CONTAINER).chain([&Key::WebIdentityTokenFile]).any(|key| config.own.contains_key(key));
    let has_keys = KEYS.iter().any(|key| config.all.contains_key(key));
    let named = [
        ("role_arn", Key::RoleArn),
        ("role_session_name", Key::RoleSessionName),
        ("web_identity_token_file", Key::WebIdentityTokenFile),
    ];
    let role = Profile::from_iter(
        named.iter().filter_map(|(name, key)| Some((name.to_string(), config.all.get(key)?.clone()))),
    );
    let uses_profile = !is_own && (config.own_profile.is_some() || !has_keys);
    let source = match if uses_profile { of_profile(config, config.profile_name(), 0)? } else { None } {
        Some(source) => source,
        None if has_keys => of_store(config, &KEYS)?,
        None if role.contains_key("web_identity_token_file") && (is_own || role.contains_key("role_arn")) => {
            return assumed(config, &role, None);
        }
        None if CONTAINER.iter().any(|key| config.all.contains_key(key)) => of_container(config)?,
        None => of_instance(config)?,
    };
    if config.own.contains_key(&Key::RoleArn) { assumed(config, &role, Some(source)) } else { Ok(source) }
}

/// Returns the source that `object_store` finds if it sees only these of the settings that choose one.
fn of_store(config: &Config, chosen: &[Key]) -> Result<AwsCredentialProvider> {
    let chooses =
        |key: &Key| KEYS.contains(key) || CONTAINER.contains(key) || matches!(key, Key::RoleArn | Key::S3Express);
    let builder = config.builder(|key| chosen.contains(key) || !chooses(key));
    Ok(builder.with_bucket_name("unused").build().map_err(invalid)?.credentials().clone())
}

fn of_container(config: &Config) -> Result<AwsCredentialProvider> {
    match CONTAINER.map(|key| config.all.get(&key)) {
        [None, None] => Err(Error::configuration("there is no container with credentials: change `credential_source`")),
        // `object_store` would ask the instance instead.
        [None, Some(url)] if !config.all.contains_key(&Key::ContainerAuthorizationTokenFile) => {
            Ok(Cache::of("the container", context(config)?, ECSCredentialProvider::new().with_endpoint(url)))
        }
        _ => of_store(config, &CONTAINER),
    }
}

fn of_instance(config: &Config) -> Result<AwsCredentialProvider> {
    if is_on(config.environment.get("AWS_EC2_METADATA_DISABLED")) && !config.own.contains_key(&Key::MetadataEndpoint) {
        return Err(Error::configuration(
            "there are no credentials of AWS, and AWS_EC2_METADATA_DISABLED is set: set keys or a profile",
        ));
    }
    of_store(config, &[])
}

/// Returns `None` if the profile has no login. `roles` are assumed with it.
fn of_profile(config: &Config, name: &str, roles: usize) -> Result<Option<AwsCredentialProvider>> {
    let (profile, what) = (config.read_profile(name)?, format!("AWS profile `{name}`"));
    let refused = |why: &str| Error::configuration(format!("{what}: {why}"));
    let get = |key: &str| profile.get(key).map(String::as_str);
    let keys = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"].map(|key| profile.get(key).cloned());
    // A source profile gives its keys even if it names a role, so a profile can be its own source. Some tools store the
    // keys of a role in its profile.
    let has_source =
        ["source_profile", "credential_source", "web_identity_token_file"].into_iter().any(|key| get(key).is_some());
    let prefers_keys = keys[0].is_some() && (roles > 0 || !has_source || get("mfa_serial").is_some());
    if get("role_arn").is_some() && !prefers_keys {
        let source = match (get("source_profile"), get("credential_source")) {
            _ if get("mfa_serial").is_some() => {
                return Err(refused("a pipeline cannot ask for the code of `mfa_serial`. Use `credential_process`"));
            }
            _ if roles >= ROLES_LIMIT => {
                return Err(refused(&format!(
                    "`source_profile` leads through more than {ROLES_LIMIT} roles. Remove the cycle"
                )));
            }
            (Some(source), None) => Some(
                of_profile(config, source, roles + 1)?
                    .ok_or_else(|| refused("its `source_profile` has no credentials"))?,
            ),
            (None, Some("Environment")) if config.all.contains_key(&Key::AccessKeyId) => Some(of_store(config, &KEYS)?),
            (None, Some("EcsContainer")) => Some(of_container(config)?),
            (None, Some("Ec2InstanceMetadata")) => Some(of_instance(config)?),
            (None, None) if has_source => None,
            _ => {
                return Err(refused(
                    "its role needs either `source_profile`, or a `credential_source` that has credentials",
                ));
            }
        };
        return assumed(config, &profile, source).map(Some);
    }
    Ok(Some(match (keys, get("credential_process")) {
        ([Some(key_id), Some(secret_key), token], _) => {
            Arc::new(StaticCredentialProvider::new(AwsCredential { key_id, secret_key, token }))
        }
        ([Some(_), ..] | [_, Some(_), _], _) => {
            return Err(refused("set both `aws_access_key_id` and `aws_secret_access_key`"));
        }
        (_, Some(command)) => {
            let context = context(config)?.with_command_execute(Shell(command.into()));
            Cache::of(&what, context, ProcessCredentialProvider::new().with_command("/bin/sh -c"))
        }
        _ if profile.keys().any(|key| key.starts_with("sso_")) => {
            let mut sso = SSOCredentialProvider::new().with_profile(name);
            if let Some(url) = config.standard_endpoint("sso") {
                sso = sso.with_endpoint(format!("{}/federation/credentials", url.trim_end_matches('/')));
            }
            Cache::of(&what, context(config)?, sso)
        }
        _ if has_source || get("login_session").is_some() => {
            return Err(refused("its login is incomplete or unsupported. Add `role_arn`, or use `credential_process`"));
        }
        _ => return Ok(None),
    }))
}

/// Assumes a role with the credentials of `source`, or else with a web identity.
fn assumed(config: &Config, role: &Profile, source: Option<AwsCredentialProvider>) -> Result<AwsCredentialProvider> {
    let arn = role.get("role_arn").ok_or_else(|| Error::configuration("a web identity needs `aws_role_arn`"))?;
    let (what, region, context) = (format!("role {arn}"), config.region().unwrap_or(DEFAULT_REGION), context(config)?);
    // Not `AWS_ENDPOINT_URL`: it often names a store that is no STS, and that must not get a web identity.
    let endpoint = config.all.get(&Key::StsEndpoint).cloned().unwrap_or_else(|| address("sts", region));
    let session = |default: &str| role.get("role_session_name").map_or(default, String::as_str).to_owned();
    let seconds = role.get("duration_seconds").map_or(Ok(3600), |seconds| seconds.parse());
    let seconds = seconds.map_err(|_| Error::configuration(format!("{what}: set `duration_seconds` to a number")))?;
    let Some(source) = source else {
        let web = AssumeRoleWithWebIdentityCredentialProvider::with_config(
            arn.clone(),
            (&role["web_identity_token_file"]).into(),
        );
        let web = web.with_role_session_name(session("WebIdentitySession")).with_duration_seconds(seconds);
        return Ok(Cache::of(&what, context, web.with_region(region.into()).with_sts_endpoint(endpoint)));
    };
    let signer = Signer::new(context.clone(), Source(source), RequestSigner::new("sts", region));
    let mut provider = AssumeRoleCredentialProvider::new(arn.clone(), signer)
        .with_role_session_name(session("millpond"))
        .with_duration_seconds(seconds);
    if let Some(id) = role.get("external_id") {
        provider = provider.with_external_id(id.clone());
    }
    Ok(Cache::of(&what, context, provider.with_region(region.into()).with_sts_endpoint(endpoint)))
}
