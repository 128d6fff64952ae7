//! Merges a program's settings for a cloud with the environment. Settings that belong together come from one of them.

use std::collections::BTreeMap;
use std::str::FromStr;

use crate::requests::LIMIT;

pub(crate) type Environment = BTreeMap<String, String>;

pub(crate) fn environment() -> Environment {
    let variables = std::env::vars_os().filter(|(_, value)| !value.is_empty());
    variables.filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok())).collect()
}

/// Ways to set one thing, such as a login, each with its keys. If the program chooses one, the others are ignored in the environment.
type Choice = &'static [&'static [&'static str]];

pub(crate) struct Cloud {
    /// How the names of its variables begin.
    prefixes: &'static [&'static str],
    choices: &'static [Choice],
}

#[cfg(feature = "s3")]
pub(crate) const AWS: Cloud = Cloud {
    prefixes: &["AWS_"],
    choices: &[
        &[
            &["access_key_id", "secret_access_key", "token"],
            &["web_identity_token_file"],
            &["container_credentials_relative_uri"],
            &["container_credentials_full_uri"],
            &["skip_signature"],
        ],
        &[&["endpoint"], &["aws_endpoint_url_s3"]],
        &[&["region"], &["default_region"]],
    ],
};

#[cfg(feature = "gcs")]
pub(crate) const GOOGLE: Cloud = Cloud {
    prefixes: &["SERVICE_ACCOUNT", "GOOGLE_"],
    choices: &[&[
        &["service_account"],
        &["service_account_key"],
        &["application_credentials"],
        &["bearer_token"],
        &["skip_signature"],
    ]],
};

#[cfg(feature = "azure")]
pub(crate) const AZURE: Cloud = Cloud {
    prefixes: &["AZURE_", "IDENTITY_ENDPOINT"],
    choices: &[
        &[
            &["access_key"],
            &["sas_key"],
            &["token", "fabric_session_token"],
            &["client_secret"],
            &["federated_token_file"],
            &["use_azure_cli"],
            &["object_id", "msi_resource_id"],
            &["skip_signature"],
        ],
        &[&["endpoint"], &["use_emulator"], &["use_fabric_endpoint"]],
    ],
};

impl Cloud {
    /// Returns the settings of a client. Of two with the same key, the later one counts.
    pub(crate) fn merge<K: FromStr + PartialEq>(
        &self,
        program: &[(String, String)],
        environment: &Environment,
    ) -> Result<Vec<(K, String)>, K::Err> {
        let own = program.iter().map(|(key, value)| Ok((key.parse()?, value.clone())));
        let own: Vec<(K, String)> = own.collect::<Result<_, K::Err>>()?;
        let has = |way: &[&str], key: &K| way.iter().any(|name| name.parse().is_ok_and(|known: K| known == *key));
        let is_off = |value: &str| ["false", "0", "off", "no", "n"].contains(&&*value.to_lowercase());
        let is_chosen = |way: &&[&str]| own.iter().any(|(key, value)| has(way, key) && !is_off(value));
        let decided = self.choices.iter().filter(|ways| ways.iter().any(is_chosen));
        let ignored = Vec::from_iter(decided.copied().flatten().filter(|way| !is_chosen(way)));
        let mut merged = Vec::new();
        for prefix in self.prefixes {
            let is_known = |name: &str| if prefix.ends_with('_') { name.starts_with(prefix) } else { name == *prefix };
            let variables = environment.iter().filter(|(name, _)| is_known(name));
            merged
                .extend(variables.filter_map(|(name, value)| Some((name.to_lowercase().parse().ok()?, value.clone()))));
        }
        merged.retain(|(key, _)| !ignored.iter().any(|way| has(way, key)) && own.iter().all(|(own, _)| own != key));
        // The default is too short for large objects.
        merged.push(("timeout".parse()?, format!("{} seconds", LIMIT.as_secs())));
        merged.extend(own);
        Ok(merged)
    }
}

#[cfg(all(test, feature = "s3", feature = "gcs", feature = "azure"))]
mod tests {
    use object_store::{aws::AmazonS3ConfigKey, azure::AzureConfigKey, gcp::GoogleConfigKey};

    use super::*;

    /// Returns the variables that still count.
    fn kept<K: FromStr + PartialEq>(cloud: &Cloud, setting: &str, variables: &[&str]) -> Vec<String> {
        assert!(cloud.choices.concat().concat().iter().all(|name| name.parse::<K>().is_ok()));
        let environment = variables.iter().map(|name| (name.to_string(), name.to_string())).collect();
        let merged = cloud.merge::<K>(&[(setting.into(), "own".into())], &environment).ok().unwrap();
        merged.into_iter().map(|(_, value)| value).filter(|value| environment.contains_key(value)).collect()
    }

    #[test]
    fn a_choice_of_the_program_hides_its_rivals_in_the_environment() {
        let azure = ["AZURE_CLIENT_ID", "AZURE_STORAGE_ACCOUNT_KEY", "AZURE_FEDERATED_TOKEN_FILE"];
        assert_eq!(kept::<AzureConfigKey>(&AZURE, "azure_client_secret", &azure), azure[..1]);
        let google = ["GOOGLE_BASE_URL", "GOOGLE_SERVICE_ACCOUNT", "SERVICE_ACCOUNT"];
        assert_eq!(kept::<GoogleConfigKey>(&GOOGLE, "google_application_credentials", &google), google[..1]);
        let aws = ["AWS_ACCESS_KEY_ID", "AWS_DEFAULT_REGION", "AWS_REGION"];
        assert_eq!(kept::<AmazonS3ConfigKey>(&AWS, "aws_default_region", &aws), aws[..1]);
    }
}
