//! [`Config`]: the settings of the program, then those of the environment, then the profile of the AWS command line.

use std::collections::{BTreeMap, HashMap};
use std::path::PathBuf;

use ini::{Ini, ParseOption};
use millpond_connector::{Error, Result};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key};

use super::{host, login};
use crate::clients::Clients;
use crate::requests::{Requests, repeated};
use crate::settings::{AWS, Environment};

pub(super) type Profile = BTreeMap<String, String>;

pub(crate) struct Config {
    /// The settings of the program.
    pub(super) own: HashMap<Key, String>,
    /// These, and those of the environment.
    pub(super) all: HashMap<Key, String>,
    pub(super) environment: Environment,
    pub(super) clients: Clients,
    /// The profile that the program names.
    pub(super) own_profile: Option<String>,
    /// Empty if it cannot be read. That is an error only if the login needs it.
    profile: Profile,
}

pub(super) fn invalid(error: object_store::Error) -> Error {
    Error::configuration("a setting is invalid").with_source(error)
}

impl Config {
    pub(crate) fn new(settings: &[(String, String)], mut environment: Environment) -> Result<Self> {
        let (clients, settings) = Clients::of(settings)?;
        let (mut profiles, settings): (Vec<_>, Vec<_>) =
            settings.into_iter().partition(|(key, _)| key == "aws_profile");
        let own = HashMap::from_iter(AWS.merge(&settings, &Environment::new()).map_err(invalid)?);
        // A token belongs to its own keys.
        if own.get(&Key::SecretAccessKey).is_some_and(|own| Some(own) != environment.get("AWS_SECRET_ACCESS_KEY")) {
            environment.retain(|name, _| !matches!(name.to_lowercase().parse(), Ok(Key::Token)));
        }
        if let Some(endpoint) = environment.get("AWS_EC2_METADATA_SERVICE_ENDPOINT").cloned() {
            environment.entry("AWS_METADATA_ENDPOINT".into()).or_insert(endpoint.trim_end_matches('/').into());
        }
        let all = HashMap::from_iter(AWS.merge(&settings, &environment).map_err(invalid)?);
        let own_profile = profiles.pop().map(|(_, name)| name);
        let mut config = Config { own, all, environment, clients, own_profile, profile: Profile::new() };
        config.profile = config.read_profile(config.profile_name()).unwrap_or_default();
        Ok(config)
    }

    pub(super) fn profile_name(&self) -> &str {
        self.own_profile.as_ref().or(self.environment.get("AWS_PROFILE")).map_or("default", String::as_str)
    }

    pub(super) fn home(&self) -> Option<PathBuf> {
        self.environment.get("HOME").map(PathBuf::from)
    }

    /// Fails for an unknown profile, except the default one.
    pub(super) fn read_profile(&self, name: &str) -> Result<Profile> {
        let mut found = (name == "default").then(Profile::new);
        for (variable, default) in
            [("AWS_CONFIG_FILE", "~/.aws/config"), ("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials")]
        {
            let path = self.environment.get(variable).map_or(default, String::as_str);
            let full = path.strip_prefix("~/").map_or(Some(path.into()), |rest| Some(self.home()?.join(rest)));
            let Some(file) = full.and_then(|full| std::fs::File::open(full).ok()) else { continue };
            let content = host::read(file)
                .map_err(|error| Error::configuration(format!("cannot read {path}")).with_source(error))?;
            let text = Vec::from_iter(String::from_utf8_lossy(&content).lines().map(str::trim)).join("\n");
            let options = ParseOption { enabled_quote: false, enabled_escape: false, ..ParseOption::default() };
            let file = Ini::load_from_str_opt(&text, options).map_err(|error| {
                Error::configuration(format!("{path} is malformed in line {}: correct it", error.line))
            })?;
            for section in file.section_all(Some(name)).chain(file.section_all(Some(format!("profile {name}")))) {
                let entries = section.iter().filter(|(_, value)| !value.is_empty());
                found
                    .get_or_insert_default()
                    .extend(entries.map(|(key, value)| (key.to_lowercase(), value.to_owned())));
            }
        }
        found.ok_or_else(|| {
            Error::configuration(format!(
                "there is no AWS profile `{name}`: correct its name, or add it to ~/.aws/config"
            ))
        })
    }

    pub(super) fn region(&self) -> Option<&str> {
        let [own, any] = [&self.own, &self.all].map(|keys| keys.get(&Key::Region).or(keys.get(&Key::DefaultRegion)));
        let of_profile = self.profile.get("region");
        own.or(self.own_profile.as_ref().and(of_profile)).or(any).or(of_profile).map(String::as_str)
    }

    /// Returns the address that the standard variables give a service. `AWS_ENDPOINT` is only for S3.
    pub(super) fn standard_endpoint(&self, service: &str) -> Option<&String> {
        let own = format!("AWS_ENDPOINT_URL_{}", service.to_uppercase());
        self.environment.get(&own).or(self.environment.get("AWS_ENDPOINT_URL"))
    }

    pub(super) fn service_endpoint(&self, service: &str, region: &str) -> String {
        let set = self.own.get(&Key::Endpoint).or(self.standard_endpoint(service));
        set.cloned().unwrap_or_else(|| address(service, region))
    }

    /// Returns a builder with all settings, but with the client's own search for credentials.
    pub(super) fn builder(&self, keeps: impl Fn(&Key) -> bool) -> AmazonS3Builder {
        let settings = self.all.iter().filter(|(key, _)| keeps(key));
        let builder = AmazonS3Builder::new().with_client_options(self.clients.options.clone());
        let builder = settings.fold(builder, |builder, (key, value)| builder.with_config(*key, value));
        builder.with_region(self.region().unwrap_or(DEFAULT_REGION))
    }

    fn has_endpoint(&self) -> bool {
        [Key::Endpoint, Key::S3Endpoint].iter().any(|key| self.all.contains_key(key))
            || is_on(self.all.get(&Key::S3Express))
    }

    /// Asks S3 where a bucket is, if nothing names a region or a server. Its certificate covers no bucket with a dot.
    pub(crate) fn in_region_of(mut self, bucket: &str, requests: &Requests) -> Result<Self> {
        if self.region().is_none() && !self.has_endpoint() && !bucket.contains('.') {
            let options = self.all.iter().fold(self.clients.options.clone(), |options, (key, value)| match key {
                Key::Client(key) => options.with_config(*key, value),
                _ => options,
            });
            let what = "cannot find the region of the bucket. Set AWS_REGION, or the setting aws_region";
            let region =
                requests.run(what, repeated(0, || object_store::aws::resolve_bucket_region(bucket, &options)))?;
            self.all.insert(Key::Region, region);
        }
        Ok(self)
    }

    pub(crate) fn s3(&self, bucket: &str) -> Result<AmazonS3Builder> {
        let mut builder = self.builder(|_| true).with_bucket_name(bucket);
        if !self.has_endpoint() {
            let host =
                if is_on(self.all.get(&Key::VirtualHostedStyleRequest)) { &format!("{bucket}.s3") } else { "s3" };
            builder = builder.with_endpoint(address(host, self.region().unwrap_or(DEFAULT_REGION)));
        }
        Ok(if is_on(self.all.get(&Key::SkipSignature)) {
            builder
        } else {
            builder.with_credentials(login::credentials(self)?)
        })
    }
}

pub(super) const DEFAULT_REGION: &str = "us-east-1";

pub(super) fn is_on(value: Option<&String>) -> bool {
    value.is_some_and(|value| ["true", "1", "on", "yes", "y"].contains(&&*value.to_lowercase()))
}

/// Returns the public address of a service. Some regions have a domain of their own.
pub(super) fn address(service: &str, region: &str) -> String {
    let domains = [("cn-", "amazonaws.com.cn"), ("eusc-", "amazonaws.eu")];
    let domain = domains.iter().find(|(start, _)| region.starts_with(start)).map_or("amazonaws.com", |found| found.1);
    format!("https://{service}.{region}.{domain}")
}
