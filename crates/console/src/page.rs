//! The files of the page. `cargo xtask web` builds them into `web/dist`, and the program embeds them.
//!
//! Their names are the same in all releases, so that no file is missing during a rolling upgrade. Browsers check them by `ETag`.

use axum::Router;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;

/// The checksum of the page's sources.
pub(crate) const VERSION: &str = include_str!("../web/dist/sources.sha256").trim_ascii_end();

/// Path, type and content of each file.
const FILES: [(&str, &str, &[u8]); 4] = [
    (
        "/",
        "text/html; charset=utf-8",
        include_bytes!("../web/dist/index.html"),
    ),
    (
        "/console.js",
        "text/javascript; charset=utf-8",
        include_bytes!("../web/dist/console.js"),
    ),
    (
        "/console.css",
        "text/css; charset=utf-8",
        include_bytes!("../web/dist/console.css"),
    ),
    (
        "/icon.svg",
        "image/svg+xml",
        include_bytes!("../web/dist/icon.svg"),
    ),
];

/// The page runs only its own script, talks only to its own node, and cannot be framed.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'";

pub(crate) fn router<S: Clone + Send + Sync + 'static>() -> Router<S> {
    FILES
        .into_iter()
        .fold(Router::new(), |router, (path, kind, content)| {
            router.route(
                path,
                get(move |headers: HeaderMap| async move { file(&headers, kind, content) }),
            )
        })
}

/// The answer of `/api/v1/signed-on` to a browser without a session.
pub(crate) fn sign_on_failure(cause: &str) -> Response {
    let cause = html_text(cause);
    let page = format!(
        r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>The sign-on failed</title>
<link rel="icon" href="../../icon.svg">
<link rel="stylesheet" href="../../console.css">
<main class="alone">
<h1>The sign-on failed.</h1>
<p class="note bad" role="alert">Cause: <bdi>{cause}</bdi></p>
<p><a href="../../">Back to the console</a></p>
</main>
</html>
"#
    );
    // The address of this page has the code.
    let headers = [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    (StatusCode::BAD_REQUEST, headers, Html(page)).into_response()
}

/// Escapes text for HTML. Hidden characters get the symbols of `web/src/lib/visible.ts`, because this page runs no script.
fn html_text(text: &str) -> String {
    let escape = |letter: char| match letter {
        '&' => "&amp;".to_owned(),
        '<' => "&lt;".to_owned(),
        '\0'..='\u{8}'
        | '\u{b}'..='\u{1f}'
        | '\u{7f}'..='\u{9f}'
        | '\u{61c}'
        | '\u{200b}'
        | '\u{200e}'..='\u{200f}'
        | '\u{2028}'..='\u{202e}'
        | '\u{2060}'..='\u{206f}'
        | '\u{feff}' => format!("⟨U+{:04X}⟩", u32::from(letter)),
        _ => letter.to_string(),
    };
    text.chars().map(escape).collect()
}

fn file(request: &HeaderMap, kind: &'static str, content: &'static [u8]) -> Response {
    let headers = [
        (header::CONTENT_TYPE, kind),
        (header::CACHE_CONTROL, "no-cache"),
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
    ];
    let tag = [(header::ETAG, format!("\"{VERSION}\""))];
    // A proxy that compresses the file makes the tag a weak one.
    let known = request
        .get(header::IF_NONE_MATCH)
        .and_then(|tags| tags.to_str().ok());
    match known.is_some_and(|tags| tags.contains(VERSION)) {
        true => (StatusCode::NOT_MODIFIED, headers, tag).into_response(),
        false => (headers, tag, content).into_response(),
    }
}

#[cfg(test)]
mod tests {
    use super::html_text;

    #[test]
    fn the_cause_of_a_failed_sign_on_stays_text() {
        assert_eq!(
            html_text("<b>&\u{202e}gnp.exe\u{1b}\n\u{200d}"),
            "&lt;b>&amp;⟨U+202E⟩gnp.exe⟨U+001B⟩\n\u{200d}"
        );
    }
}
