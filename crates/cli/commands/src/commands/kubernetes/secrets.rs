//! `dlog kubernetes secrets`: creates the secrets of a release.
//!
//! *An authority or a password is never replaced.* The certificate of the nodes is issued again only if it lacks a host or ends
//! within a year. The new one keeps all names, so that running nodes and their clients accept it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use clap::Args;
use dlog_broker_node::mounted_credentials::{PASSWORD, USERNAME};
use dlog_cli_common::connection::{key_value, now_ms};
use dlog_env::Random;
use dlog_env::tls::{AUTHORITIES, Certificates, Identity, Pem};
use serde_json::{Value, json};

use super::api::{Api, SECRETS};
use crate::commands::cluster::authority::{self, Authority, Issued};
use crate::commands::password::generate;

/// Type and keys of a secret with a certificate.
const TLS_TYPE: &str = "kubernetes.io/tls";
const CERTIFICATE: &str = "tls.crt";
const KEY: &str = "tls.key";

/// A certificate that ends within this time is issued again, in ms.
const RENEWAL_MS: i64 = 365 * 24 * 3_600_000;

/// Options of `dlog kubernetes secrets`.
#[derive(Args, Debug)]
pub struct SecretsArgs {
    /// The secret with the certificate of the nodes.
    #[arg(long, value_name = "SECRET", requires_all = ["authority", "hosts"])]
    certificate: Option<String>,
    /// The secret with the CA that issues it.
    #[arg(long, value_name = "SECRET", requires = "certificate")]
    authority: Option<String>,
    /// A host name or address of the certificate; may be repeated.
    #[arg(long = "host", value_name = "HOST", requires = "certificate")]
    hosts: Vec<String>,
    /// A secret with a user's name and a generated password; may be repeated.
    #[arg(long = "login", value_name = "SECRET=USER", value_parser = key_value)]
    logins: Vec<(String, String)>,
    /// A label of new secrets; may be repeated.
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = key_value)]
    labels: Vec<(String, String)>,
}

/// Runs `dlog kubernetes secrets`.
pub async fn run(api: &Api, arguments: &SecretsArgs) -> Result<()> {
    let secrets = Secrets {
        api,
        labels: arguments.labels.iter().cloned().collect(),
    };
    for (name, user) in &arguments.logins {
        let password = generate(&Random::System);
        let data = encoded(&[(USERNAME, user), (PASSWORD, &password)]);
        secrets
            .create(name, "kubernetes.io/basic-auth", data)
            .await?;
    }
    if let (Some(name), Some(authority)) = (&arguments.certificate, &arguments.authority) {
        secrets.certify(name, authority, &arguments.hosts).await?;
    }
    Ok(())
}

/// The secrets of a release.
struct Secrets<'a> {
    api: &'a Api,
    labels: BTreeMap<String, String>,
}

impl Secrets<'_> {
    /// Creates a secret, unless it exists.
    async fn create(&self, name: &str, kind: &str, data: Value) -> Result<()> {
        let secret = json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {
                "name": name,
                "labels": self.labels,
                // Argo CD takes objects with the labels of a release for its own, and deletes those that are not in Git.
                "annotations": {
                    "argocd.argoproj.io/sync-options": "Prune=false,Delete=false",
                    "argocd.argoproj.io/compare-options": "IgnoreExtraneous",
                },
            },
            "type": kind,
            "data": data,
        });
        let is_new = self.api.create(SECRETS, &secret).await?;
        let done = if is_new { "created" } else { "kept" };
        println!("{done} the secret {name}");
        Ok(())
    }

    /// Makes sure that the secret `name` has a certificate for these hosts.
    async fn certify(&self, name: &str, authority: &str, hosts: &[String]) -> Result<()> {
        let Some(mut secret) = self.api.get(SECRETS, name).await? else {
            let own = Authority::generate()?;
            let data = encoded(&[(CERTIFICATE, &own.certificate), (KEY, &own.key)]);
            self.create(authority, TLS_TYPE, data).await?;
            let data = issue(&self.authority(authority).await?, hosts)?;
            return self.create(name, TLS_TYPE, data).await;
        };
        let old = certificates(&secret).with_context(|| format!("the secret {name} is damaged"))?;
        let Some(hosts) = renewed_hosts(&old, hosts, now_ms()) else {
            println!("kept the secret {name}");
            return Ok(());
        };
        let issuer = self.authority(authority).await?;
        ensure!(
            trusts(&secret, &issuer),
            "the certificate of the nodes has to be issued again, but {AUTHORITIES} in the secret {name} lacks \
             the CA of {authority}: add it, or set tls.existingSecret"
        );
        let mut data = issue(&issuer, &hosts)?;
        // An operator may have added authorities.
        data[AUTHORITIES] = secret["data"][AUTHORITIES].take();
        secret["data"] = data;
        self.api.replace(SECRETS, name, &secret).await?;
        println!("issued a new certificate in the secret {name}");
        Ok(())
    }

    async fn authority(&self, name: &str) -> Result<Authority> {
        let Some(secret) = self.api.get(SECRETS, name).await? else {
            bail!(
                "the certificate of the nodes has to be issued again, but the secret {name} with its CA is \
                 missing: put it back, or set tls.existingSecret"
            );
        };
        let own = pair(&secret).and_then(Authority::new);
        own.with_context(|| format!("the secret {name} is damaged"))
    }
}

/// The hosts of a new certificate; `None` if the old one will do.
fn renewed_hosts(old: &Certificates, wanted: &[String], now_ms: i64) -> Option<Vec<String>> {
    // A certificate has each address in its shortest form.
    let canonical = |host: &String| {
        host.parse()
            .map_or(host.clone(), |ip: IpAddr| ip.to_string())
    };
    let wanted = wanted.iter().map(canonical);
    let missing: Vec<_> = wanted.filter(|host| !old.names_host(host)).collect();
    let is_due = !missing.is_empty() || old.expires_ms < now_ms + RENEWAL_MS;
    is_due.then(|| [authority::hosts_of(old), missing].concat())
}

/// The data of a secret with a new certificate of the nodes.
fn issue(authority: &Authority, hosts: &[String]) -> Result<Value> {
    let issued = authority.issue("dlog", hosts)?;
    Ok(encoded(&[
        (CERTIFICATE, &issued.certificate),
        (KEY, &issued.key),
        (AUTHORITIES, &authority.pem),
    ]))
}

fn encoded(files: &[(&str, &String)]) -> Value {
    let files = files.iter();
    files
        .map(|(name, text)| (*name, BASE64_STANDARD.encode(text)))
        .collect()
}

fn text(secret: &Value, name: &str) -> Result<String> {
    let encoded = secret["data"][name].as_str();
    let encoded = encoded.with_context(|| format!("it has no {name}"))?;
    Ok(String::from_utf8(BASE64_STANDARD.decode(encoded)?)?)
}

fn pair(secret: &Value) -> Result<Issued> {
    Ok(Issued {
        certificate: text(secret, CERTIFICATE)?,
        key: text(secret, KEY)?,
    })
}

/// Whether the holders of a secret accept the certificates of an authority.
fn trusts(secret: &Value, authority: &Authority) -> bool {
    let dense = |pem: &str| pem.split_whitespace().collect::<String>();
    text(secret, AUTHORITIES).is_ok_and(|all| dense(&all).contains(&dense(&authority.pem)))
}

fn certificates(secret: &Value) -> Result<Certificates> {
    let own = pair(secret)?;
    let certificate = Pem::of_setting(CERTIFICATE, &own.certificate);
    let identity = Identity::new(&certificate, &Pem::of_setting(KEY, &own.key))?;
    Ok(Certificates::new(Path::new("data"), identity, Vec::new())?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_is_issued_again_for_a_new_host_or_before_its_end() {
        let hosts = |hosts: &[&str]| hosts.iter().map(|&it| it.to_owned()).collect::<Vec<_>>();
        let authority = Authority::new(Authority::generate().unwrap()).unwrap();
        let first = hosts(&["*.pods.example", "0:0::1"]);
        let secret = json!({ "data": issue(&authority, &first).unwrap() });
        let other = Authority::new(Authority::generate().unwrap()).unwrap();
        assert!(trusts(&secret, &authority) && !trusts(&secret, &other));
        let old = certificates(&secret).unwrap();
        assert_eq!(renewed_hosts(&old, &first, now_ms()), None);
        let covered = hosts(&["dlog-7.pods.example"]);
        assert_eq!(renewed_hosts(&old, &covered, now_ms()), None);
        assert_eq!(
            renewed_hosts(&old, &hosts(&["new.example"]), now_ms()),
            Some(hosts(&["*.pods.example", "::1", "new.example"]))
        );
        assert_eq!(
            renewed_hosts(&old, &covered, old.expires_ms - RENEWAL_MS + 1),
            Some(hosts(&["*.pods.example", "::1"]))
        );
    }
}
