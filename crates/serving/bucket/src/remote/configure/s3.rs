//! Builds the clients for S3, with the conventions of AWS that `object_store` lacks.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderValue};
use md5::{Digest as _, Md5};
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as S3Key, AwsCredential, Checksum};
use object_store::{ClientOptions, ObjectStore};

use super::{Provider, SECRET_CHARACTERS_MIN, Setup, Stores, no_retries, of_variable};
use crate::Location;
use crate::failure::Failure;
use crate::http::ContainerToken;
use crate::location::endpoint;

/// The prefixes of the regions that are not below `amazonaws.com`, and their domains.
const PARTITIONS: [(&str, &str); 2] = [("cn-", "amazonaws.com.cn"), ("eusc-", "amazonaws.eu")];

const ENCRYPTION: &str = "AWS_SERVER_SIDE_ENCRYPTION";
const CUSTOMER_KEY: &str = "AWS_SSE_CUSTOMER_KEY_BASE64";
const CUSTOMER_KEY_BYTES: usize = 32;
pub(super) const CONTAINER_TOKEN: &str = "AWS_CONTAINER_AUTHORIZATION_TOKEN";

impl Setup<'_> {
    pub(super) fn s3(&self) -> Result<Stores, Failure> {
        let (mut settings, mut secrets) = self.settings::<S3Key>("AWS_", &[])?;
        secrets
            .extend(self.variable(CONTAINER_TOKEN)?.filter(|it| it.len() >= SECRET_CHARACTERS_MIN));
        let customer_key = self.customer_key_headers()?;
        let builder = builder_of(self.location, &settings)?;
        let credentials = self.s3_credentials(builder.clone())?;
        let build = |builder: AmazonS3Builder| -> Result<Arc<dyn ObjectStore>, Failure> {
            let builder = builder.with_credentials(Arc::clone(&credentials));
            Ok(Arc::new(
                self.built(builder.with_http_connector(self.store_client.clone()).build())?,
            ))
        };
        // S3 needs the customer's key to complete an upload with checksums, but the library omits
        // it there. Default headers are sent and signed with every request of an upload.
        settings.retain(|(key, _)| !matches!(key, S3Key::Encryption(_)));
        let multipart = customer_key.map(|headers| {
            let options = ClientOptions::new().with_default_headers(headers);
            build(builder_of(self.location, &settings)?.with_client_options(options))
        });
        let single_delete = Some(build(builder.clone().with_disable_bulk_delete(true))?);
        Ok(Stores {
            main: build(builder)?,
            single_delete,
            multipart: multipart.transpose()?,
            secrets,
        })
    }

    fn s3_credentials(
        &self,
        mut builder: AmazonS3Builder,
    ) -> Result<Provider<AwsCredential>, Failure> {
        let mut client = self.credentials_client.clone();
        // Without a token file, the library would ignore the container's URL and use the machine's
        // role. With an empty file it sends an empty header, which our client replaces. The library
        // must not read the real file, because a final newline makes it panic.
        client.container_token =
            match builder.get_config_value(&S3Key::ContainerAuthorizationTokenFile) {
                Some(path) => Some(ContainerToken::File(path)),
                None => (self.variable(CONTAINER_TOKEN)?)
                    .map(|it| secret_header(CONTAINER_TOKEN, &it).map(ContainerToken::Given))
                    .transpose()?,
            };
        builder = builder.with_config(S3Key::ContainerAuthorizationTokenFile, "/dev/null");
        Ok(self.explained(self.built(builder.with_http_connector(client).build())?.credentials()))
    }

    /// The headers of SSE-C, if it is on. Refuses an encryption key that would have no effect.
    fn customer_key_headers(&self) -> Result<Option<HeaderMap>, Failure> {
        let kind = self.variable(ENCRYPTION)?.unwrap_or_default();
        for (name, needed) in [(CUSTOMER_KEY, "sse-c"), ("AWS_SSE_KMS_KEY_ID", "aws:kms")] {
            if self.variable(name)?.is_some() && !kind.starts_with(needed) {
                let problem = format!("has no effect; set {ENCRYPTION}={needed}, or unset it");
                return Err(of_variable(name, &problem));
            }
        }
        if kind != "sse-c" {
            return Ok(None);
        }
        let text = self.variable(CUSTOMER_KEY)?.unwrap_or_default();
        let key = STANDARD.decode(&text).ok().filter(|key| key.len() == CUSTOMER_KEY_BYTES);
        let problem = "must be 32 bytes in Base64; create a key with `openssl rand -base64 32`";
        let digest =
            STANDARD.encode(Md5::digest(key.ok_or_else(|| of_variable(CUSTOMER_KEY, problem))?));
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("x-amz-server-side-encryption-customer-algorithm", "AES256"),
            ("x-amz-server-side-encryption-customer-key", &text),
            ("x-amz-server-side-encryption-customer-key-md5", &digest),
        ] {
            headers.insert(name, secret_header(CUSTOMER_KEY, value)?);
        }
        Ok(Some(headers))
    }
}

fn secret_header(variable: &str, text: &str) -> Result<HeaderValue, Failure> {
    let mut value = HeaderValue::from_str(text)
        .map_err(|_| of_variable(variable, "does not fit in an HTTP header; copy it again"))?;
    value.set_sensitive(true);
    Ok(value)
}

fn builder_of(
    location: &Location,
    settings: &[(S3Key, String)],
) -> Result<AmazonS3Builder, Failure> {
    let Location { bucket, options, .. } = location;
    let mut builder = AmazonS3Builder::new();
    // Buckets with an object lock require a checksum, and the signature needs this one anyway.
    if options.has_checksum != Some(false) {
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    for (key, value) in settings {
        if *key != S3Key::Checksum || options.has_checksum.is_none() {
            builder = builder.with_config(*key, value);
        }
    }
    if let Some(region) = &options.region {
        builder = builder.with_region(region);
    }
    if let Some(is_virtual_hosted) = options.is_virtual_hosted {
        builder = builder.with_virtual_hosted_style_request(is_virtual_hosted);
    }

    let mut endpoint = (options.endpoint.clone())
        .or_else(|| builder.get_config_value(&S3Key::S3Endpoint))
        .or_else(|| builder.get_config_value(&S3Key::Endpoint));
    let region = builder.get_config_value(&S3Key::Region).unwrap_or_default();
    if let Some((_, domain)) = PARTITIONS.iter().find(|(start, _)| region.starts_with(start)) {
        if builder.get_config_value(&S3Key::StsEndpoint).is_none() {
            builder =
                builder.with_config(S3Key::StsEndpoint, format!("https://sts.{region}.{domain}"));
        }
        if endpoint.is_none() {
            endpoint = Some(format!("https://s3.{region}.{domain}"));
            // The library takes a virtual-hosted endpoint to contain the bucket already.
            builder =
                builder.with_virtual_hosted_style_request(options.is_virtual_hosted == Some(true));
        }
    }
    if options.is_virtual_hosted == Some(true) {
        if bucket.contains(char::is_uppercase) {
            return Err(Failure::refused(
                "a bucket name with uppercase letters cannot be part of a host name",
            )
            .advise("correct it, or remove virtual-hosted=true"));
        }
        endpoint = endpoint.map(|url| with_bucket_in_host(&url, bucket)).transpose()?;
    }
    if let Some(endpoint) = endpoint {
        builder = builder.with_config(S3Key::S3Endpoint, endpoint);
    }
    Ok(builder.with_bucket_name(bucket).with_retry(no_retries()))
}

/// Puts the bucket in front of the endpoint's host, unless it is already there.
fn with_bucket_in_host(url: &str, bucket: &str) -> Result<String, Failure> {
    let start = format!("://{bucket}.");
    let url = if url.to_ascii_lowercase().contains(&start) {
        url.to_owned()
    } else {
        url.replacen("://", &start, 1)
    };
    endpoint(&url).map_err(|_| {
        Failure::refused("virtual-hosted=true needs an endpoint with a host name, not an address")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bucket_is_put_into_the_host_once() {
        for url in ["https://store.example:9000", "https://b.store.example:9000"] {
            assert_eq!(with_bucket_in_host(url, "b").unwrap(), "https://b.store.example:9000");
        }
        assert!(with_bucket_in_host("http://127.0.0.1:9000", "b").is_err());
    }

    #[test]
    fn regions_in_china_have_their_own_domain() {
        for (query, expected) in [
            ("", "https://s3.cn-north-1.amazonaws.com.cn"),
            ("virtual-hosted=true", "https://b.s3.cn-north-1.amazonaws.com.cn"),
            ("endpoint=https://store.example", "https://store.example"),
        ] {
            let location = Location::parse(&format!("s3://b?{query}")).unwrap();
            let builder =
                builder_of(&location, &[(S3Key::DefaultRegion, "cn-north-1".into())]).unwrap();
            let urls = [S3Key::S3Endpoint, S3Key::StsEndpoint]
                .map(|key| builder.get_config_value(&key).unwrap());
            assert_eq!(urls, [expected, "https://sts.cn-north-1.amazonaws.com.cn"]);
        }
    }
}
