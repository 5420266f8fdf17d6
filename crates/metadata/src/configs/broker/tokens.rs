//! Settings for identity providers that differ from the common case.

use super::setting;
use crate::configs::Check::{Any, By};
use crate::configs::Section::Security;
use crate::configs::Update::OnReload;
use crate::configs::typed::settings;
use crate::configs::{StaticConfigs, resolve_broker};
use crate::image::MetadataImage;

settings! {
    /// Settings for identity providers that differ from the common case.
    #[non_exhaustive]
    #[doc(hidden)]
    pub struct TokenValues = setting, Security;

    /// Clients (client_id) whose tokens are accepted without an audience, such as Amazon Cognito's access tokens.
    dlog_oauthbearer_expected_client_ids: Vec<String> = ("dlog.oauthbearer.expected.client.ids", None, Any, OnReload);

    /// Whether tokens for any audience are accepted if neither an expected audience nor client ids are set. This is
    /// insecure, because it admits tokens issued for other services.
    sasl_oauthbearer_allow_unverified_audience: bool = ("sasl.oauthbearer.allow.unverified.audience", Some("false"), Any, OnReload);

    /// Full URL of the OpenID Connect discovery document, if it is not under console.oidc.issuer.
    console_oidc_discovery_url: Option<String> = ("console.oidc.discovery.url", None, By(check_discovery_url), OnReload);
}

impl TokenValues {
    /// The values of a server with these settings. Clients cannot change them.
    pub fn given(statics: &StaticConfigs) -> Self {
        let image = MetadataImage::default();
        Self::read(&|def| resolve_broker(def, &image, Some(-1), statics))
    }
}

fn check_discovery_url(value: &str) -> Result<(), String> {
    dlog_security::url::check_private(value).map_err(|error| error.to_string())
}
