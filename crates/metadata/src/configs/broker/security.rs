//! TLS, logins and permissions.

use super::setting;
use crate::configs::Check::{Any, AtLeast, Between, By, ListOf, OneOf, Path};
use crate::configs::Section::Security;
use crate::configs::Update::{OnReload, ReadOnly};
use crate::configs::typed::settings;

settings! {
    /// Settings of TLS, logins and permissions.
    pub struct SecurityValues = setting, Security;

    /// Directory with tls.crt, tls.key and ca.crt in PEM format, for the listeners SSL and SASL_SSL and for the peer
    /// port. The server reloads changed files within ten seconds.
    tls_dir: Option<String> = ("tls.dir", None, Path, ReadOnly);

    /// Directory with the certificate for the peer port, if it differs from the one for clients.
    peer_tls_dir: Option<String> = ("peer.tls.dir", None, Path, ReadOnly);

    /// DNS name that the certificate of each node must have for the peer port.
    peer_tls_name: String = ("peer.tls.name", Some("node.dlog.internal"), Any, ReadOnly);

    /// Which connections the peer port accepts. `open` accepts all, so client authentication requires a loopback peer
    /// port. `trusted-network` accepts all, and relies on the network to admit only nodes. `tls` requires a node
    /// certificate. `migrate` accepts all, and uses TLS where both sides support it. Switching between `migrate` and
    /// `tls` needs no restart.
    peer_security: String = ("peer.security", Some("open"), OneOf(&["open", "trusted-network", "migrate", "tls"]), OnReload);

    /// Whether SSL listeners ask for a client certificate (mutual TLS), whose subject becomes the user. With
    /// `requested`, clients without a certificate are User:ANONYMOUS. With `requested` or `required`, the gRPC and HTTP
    /// ports also accept certificates.
    ssl_client_auth: String = ("ssl.client.auth", Some("none"), OneOf(&["none", "requested", "required"]), ReadOnly);

    /// Versions of TLS on all ports, and on the connections to other nodes: TLSv1.2, TLSv1.3, or both. Older versions in the list have
    /// no effect.
    ssl_enabled_protocols: Vec<String> = ("ssl.enabled.protocols", Some("TLSv1.2,TLSv1.3"), By(check_tls_versions), ReadOnly);

    /// Rules that derive the user name from a client certificate's subject: DEFAULT for the whole subject, or
    /// RULE:pattern/replacement/, optionally followed by L or U for lower or upper case. The first matching rule
    /// applies.
    ssl_principal_mapping_rules: String = ("ssl.principal.mapping.rules", Some("DEFAULT"), By(check_certificate_rules), OnReload);

    /// Protocol of each listener, NAME:PROTOCOL, for listeners with other names than PLAINTEXT, SSL, SASL_PLAINTEXT and
    /// SASL_SSL.
    listener_security_protocol_map: Vec<String> = ("listener.security.protocol.map", None, Any, ReadOnly);

    /// SASL mechanisms with which clients may authenticate.
    sasl_enabled_mechanisms: Vec<String> = ("sasl.enabled.mechanisms", Some("SCRAM-SHA-256,SCRAM-SHA-512"), ListOf(&["SCRAM-SHA-256", "SCRAM-SHA-512", "PLAIN", "OAUTHBEARER"]), OnReload);

    /// The JSON Web Key Set with the keys that sign the tokens of OAUTHBEARER: `https://HOST/PATH` or `file:///PATH`.
    /// The server reloads a changed file within ten seconds. Clients cannot change this setting.
    sasl_oauthbearer_jwks_endpoint_url: Option<String> = ("sasl.oauthbearer.jwks.endpoint.url", None, By(check_url_of_keys), OnReload);

    /// Interval between downloads of the keys from an HTTPS URL, in ms. A key that the provider removes is accepted
    /// until the next download.
    sasl_oauthbearer_jwks_endpoint_refresh_ms: u64 = ("sasl.oauthbearer.jwks.endpoint.refresh.ms", Some("300000"), AtLeast(1000), OnReload);

    /// PEM file with the CA certificates to trust for the identity provider, instead of the operating system's.
    dlog_oauthbearer_jwks_ca_file: Option<String> = ("dlog.oauthbearer.jwks.ca.file", None, Path, OnReload);

    /// Issuer (iss) that a token must have.
    sasl_oauthbearer_expected_issuer: Option<String> = ("sasl.oauthbearer.expected.issuer", None, Any, OnReload);

    /// Audiences (aud), one of which a token must have.
    sasl_oauthbearer_expected_audience: Vec<String> = ("sasl.oauthbearer.expected.audience", None, Any, OnReload);

    /// Token claim that contains the user name.
    sasl_oauthbearer_sub_claim_name: String = ("sasl.oauthbearer.sub.claim.name", Some("sub"), Any, OnReload);

    /// Prefix added to the user name from each token, such as sso-, so that tokens cannot impersonate password or
    /// certificate users. ACLs and super.users must use the prefixed name. All nodes need the same value.
    dlog_oauthbearer_user_prefix: String = ("dlog.oauthbearer.user.prefix", Some(""), By(check_user_prefix), OnReload);

    /// Users that a token may name although they have a password, for example during a migration to tokens; * allows
    /// all. If client certificates are enabled and no prefix is set, super users must be listed too. All nodes need the
    /// same value.
    dlog_oauthbearer_shared_users: Vec<String> = ("dlog.oauthbearer.shared.users", None, Any, OnReload);

    /// Token claim that lists the user's groups, such as groups or realm_access.roles. ACLs and super.users refer to
    /// them as Group:NAME. All nodes need the same value.
    dlog_oauthbearer_groups_claim: Option<String> = ("dlog.oauthbearer.groups.claim", None, Any, OnReload);

    /// Whether tokens without groups are rejected. Otherwise, a token without the groups claim is denied whatever any
    /// group is denied.
    dlog_oauthbearer_groups_required: bool = ("dlog.oauthbearer.groups.required", Some("false"), Any, OnReload);

    /// Issuer of the OpenID Connect provider with which people sign in to the console. Support for hosted identity
    /// providers is in preview.
    console_oidc_issuer: Option<String> = ("console.oidc.issuer", None, By(check_private_url), OnReload);

    /// Client id of the console at the OpenID Connect provider.
    console_oidc_client_id: Option<String> = ("console.oidc.client.id", None, Any, OnReload);

    /// File with the client secret of the console; the same secret on all nodes. The server reads it for each sign-on.
    console_oidc_client_secret_file: Option<String> = ("console.oidc.client.secret.file", None, Path, OnReload);

    /// Scopes that the console requests besides openid. If this is not set, the console adds groups and offline_access
    /// when it needs them and the provider lists them.
    console_oidc_scopes: Vec<String> = ("console.oidc.scopes", Some("profile,email"), Any, OnReload);

    /// Interval at which the console revalidates a user with the provider, in ms. A removed user or group keeps access
    /// until then.
    console_oidc_recheck_ms: i64 = ("console.oidc.recheck.ms", Some("300000"), Between(1000, 28_800_000), OnReload);

    /// How far the clocks of the issuer and of this server may differ, in seconds.
    sasl_oauthbearer_clock_skew_seconds: u32 = ("sasl.oauthbearer.clock.skew.seconds", Some("30"), AtLeast(0), OnReload);

    /// Maximum message size before authentication completes, in bytes.
    sasl_server_max_receive_size: u32 = ("sasl.server.max.receive.size", Some("524288"), AtLeast(1024), OnReload);

    /// Delay before the response to a failed authentication, in ms.
    connection_failed_authentication_delay_ms: u64 = ("connection.failed.authentication.delay.ms", Some("100"), AtLeast(0), OnReload);

    /// Time after which a client has to reauthenticate its connection, in ms; 0 is no limit.
    connections_max_reauth_ms: i64 = ("connections.max.reauth.ms", Some("0"), AtLeast(0), OnReload);

    /// Users with all permissions, User:NAME or Group:NAME, separated by semicolons; the same on all nodes.
    super_users: String = ("super.users", Some(""), By(check_super_users), OnReload);

    /// Whether all clients may use a resource that no ACL matches.
    allow_everyone_if_no_acl_found: bool = ("allow.everyone.if.no.acl.found", Some("false"), Any, OnReload);

    /// File with NAME:PASSWORD of one of the super.users, or a directory with the files username and password. The
    /// server creates that user if no super user has a password.
    dlog_admin_file: Option<String> = ("dlog.admin.file", None, Path, OnReload);
}

impl SecurityValues {
    /// The claim with the groups, unless it is unset or empty.
    pub fn groups_claim(&self) -> Option<&str> {
        self.dlog_oauthbearer_groups_claim
            .as_deref()
            .filter(|it| !it.is_empty())
    }
}

pub(super) fn check_private_url(value: &str) -> Result<(), String> {
    if value.contains(['?', '#']) {
        return Err("the address must have no ? and no #".to_owned());
    }
    dlog_security::url::check_private(value).map_err(|error| error.to_string())
}

fn check_tls_versions(value: &str) -> Result<(), String> {
    let is_spoken = |name: &str| matches!(name, "TLSv1.2" | "TLSv1.3");
    let is_known = |name: &str| is_spoken(name) || matches!(name, "TLSv1" | "TLSv1.1");
    let names = || crate::configs::split_list(value);
    if names().all(is_known) && names().any(is_spoken) {
        return Ok(());
    }
    Err("the server supports TLSv1.2 and TLSv1.3: name one of them, or both".to_owned())
}

fn check_certificate_rules(value: &str) -> Result<(), String> {
    let rules = value.parse::<dlog_security::certificate::CertificateRules>();
    rules.map(drop).map_err(|error| error.to_string())
}

fn check_url_of_keys(value: &str) -> Result<(), String> {
    let source = dlog_security::oauth::KeySource::of_url(value);
    source.map(drop).map_err(|error| error.to_string())
}

fn check_user_prefix(value: &str) -> Result<(), String> {
    let shortest = dlog_security::UserName::new(&format!("{value}x"));
    shortest.map(drop).map_err(|error| error.to_string())
}

fn check_super_users(value: &str) -> Result<(), String> {
    let users = value.parse::<dlog_security::SuperUsers>();
    users.map(drop).map_err(|error| error.to_string())
}
