//! Builds the client for Azure, also from the variables of the `az` command.
//!
//! *Invariants.* Two variables that give one setting different values are refused.

use std::ffi::OsString;
use std::sync::Arc;

use object_store::azure::{AzureConfigKey, MicrosoftAzureBuilder};

use super::{Setup, Stores, clean, no_retries, of_variable, variable};
use crate::Location;
use crate::failure::Failure;

const CONNECTION_STRING: &str = "AZURE_STORAGE_CONNECTION_STRING";

/// The library's names for the settings.
const ACCOUNT: &str = "AZURE_STORAGE_ACCOUNT_NAME";
const KEY: &str = "AZURE_STORAGE_ACCOUNT_KEY";
const SAS_TOKEN: &str = "AZURE_STORAGE_SAS_TOKEN";
const ENDPOINT: &str = "AZURE_STORAGE_ENDPOINT";

const ALIASES: [(&str, &str); 3] = [
    ("AZURE_STORAGE_ACCOUNT", ACCOUNT),
    ("AZURE_STORAGE_KEY", KEY),
    ("AZURE_STORAGE_SERVICE_ENDPOINT", ENDPOINT),
];

impl Setup<'_> {
    pub(super) fn azure(self) -> Result<Stores, Failure> {
        let variables = &self.azure_variables()?;
        let Self { location, store_client, credentials_client, remedy, .. } = self;
        Setup { location, variables, store_client, credentials_client, remedy }.azure_stores()
    }

    /// The environment, with each setting also under the library's name.
    fn azure_variables(&self) -> Result<Vec<(OsString, OsString)>, Failure> {
        let mut variables = self.variables.to_vec();
        let mut add = |source: &str, name: &str, value: String| {
            let value = clean(name, &value.into())
                .map_err(|problem| of_variable(source, &format!("sets {name}, which {problem}")))?;
            if variable(&variables, name)?.is_some_and(|other| other != value) {
                let problem = format!("and another variable disagree about {name}; unset one");
                return Err(of_variable(source, &problem));
            }
            variables.push((name.into(), value.into()));
            Ok(())
        };
        for (alias, name) in ALIASES {
            self.variable(alias)?.map_or(Ok(()), |value| add(alias, name, value))?;
        }
        if let Some(text) = self.variable(CONNECTION_STRING)? {
            let account = self.location.options.account.as_deref();
            for (name, value) in parse_connection_string(&text, account)? {
                add(CONNECTION_STRING, name, value)?;
            }
        }
        Ok(variables)
    }

    fn azure_stores(&self) -> Result<Stores, Failure> {
        let Location { bucket, options, .. } = self.location;
        let (settings, secrets) =
            self.settings::<AzureConfigKey>("AZURE_", &["IDENTITY_ENDPOINT"])?;
        let names_account = |(key, _): &(AzureConfigKey, String)| {
            [AzureConfigKey::AccountName, AzureConfigKey::UseEmulator].contains(key)
        };
        if options.account.is_none() && !settings.iter().any(names_account) {
            return Err(Failure::refused("the storage account is not given")
                .advise("add account=NAME to the URL, or set AZURE_STORAGE_ACCOUNT"));
        }
        let mut builder = MicrosoftAzureBuilder::new();
        for (key, value) in settings {
            builder = builder.with_config(key, value);
        }
        if let Some(account) = &options.account {
            builder = builder.with_account(account);
        }
        if let Some(endpoint) = &options.endpoint {
            builder = builder.with_endpoint(endpoint.clone());
        }
        let builder = builder.with_container_name(bucket).with_retry(no_retries());
        let first = builder.clone().with_http_connector(self.credentials_client.clone()).build();
        let credentials = self.explained(self.built(first)?.credentials());
        let builder =
            builder.with_credentials(credentials).with_http_connector(self.store_client.clone());
        Ok(Stores {
            main: Arc::new(self.built(builder.build())?),
            single_delete: None,
            multipart: None,
            secrets,
        })
    }
}

/// Translates a connection string into the library's variables. `account` overrides the string's.
fn parse_connection_string(
    text: &str,
    account: Option<&str>,
) -> Result<Vec<(&'static str, String)>, Failure> {
    let refuse = |problem| Err(of_variable(CONNECTION_STRING, problem));
    let (mut settings, mut account, mut endpoint) = (Vec::new(), account, None);
    let (mut scheme, mut suffix) = ("https", "core.windows.net");
    for field in text.split(';').map(str::trim).filter(|field| !field.is_empty()) {
        let (name, value) = field.split_once('=').unwrap_or_default();
        match name.to_ascii_lowercase().as_str() {
            _ if value.is_empty() => return refuse("has a field without a value; copy it again"),
            "accountname" => account = account.or(Some(value)),
            "accountkey" => settings.push((KEY, value.to_owned())),
            "sharedaccesssignature" => settings.push((SAS_TOKEN, value.to_owned())),
            "blobendpoint" => endpoint = Some(value),
            "defaultendpointsprotocol" => scheme = value,
            "endpointsuffix" => suffix = value,
            "usedevelopmentstorage" => {
                return refuse(
                    "has UseDevelopmentStorage, which is not supported; give the emulator's \
                     AccountName, AccountKey and BlobEndpoint",
                );
            }
            // These are the account's other services, and its read-only replicas.
            "queueendpoint" | "tableendpoint" | "fileendpoint" => {}
            other if other.ends_with("secondaryendpoint") => {}
            // The name is not repeated, because it may be a misplaced key.
            _ => return refuse("has an unknown field; copy it again, without quotes"),
        }
    }
    // A string with a signature has only an endpoint, whose host starts with the account.
    let in_host = || endpoint?.split_once("://")?.1.split(['.', ':', '/']).next();
    let Some(account) = account.or_else(in_host).filter(|_| !settings.is_empty()) else {
        return refuse(
            "needs AccountName and AccountKey, or BlobEndpoint and SharedAccessSignature; quote it \
             in a shell",
        );
    };
    let endpoint =
        endpoint.map_or_else(|| format!("{scheme}://{account}.blob.{suffix}"), str::to_owned);
    settings.extend([(ACCOUNT, account.to_owned()), (ENDPOINT, endpoint)]);
    Ok(settings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_endpoint_follows_from_the_account_and_the_suffix() {
        let text = "AccountName=a;AccountKey=aw==;EndpointSuffix=core.chinacloudapi.cn;";
        let expected =
            [(KEY, "aw=="), (ACCOUNT, "a"), (ENDPOINT, "https://a.blob.core.chinacloudapi.cn")];
        let expected = expected.map(|(name, value)| (name, value.to_owned()));
        assert_eq!(parse_connection_string(text, None).unwrap(), expected);
    }
}
