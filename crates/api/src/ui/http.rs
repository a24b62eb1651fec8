//! The files of the web UI, below `ui_config.content_path`.

use std::io::Read as _;

use bytes::Bytes;
use flate2::read::GzDecoder;
use http::header::{
    CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS,
    X_FRAME_OPTIONS,
};
use http::{HeaderValue, StatusCode};
use ui::PageSettings;

use crate::http::Reply;

/// The content security policy: only the UI's own scripts run, and they may connect only to this agent.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
                      base-uri 'self'; form-action 'none'; frame-ancestors 'none'";

/// Serves `path` below the UI's URL. Paths of views get the index page, for client-side routing.
#[must_use]
pub fn serve(place: PageSettings<'_>, path: &str, is_gzip: bool) -> Reply {
    let header = HeaderValue::from_static;
    let mut reply = if path.starts_with("assets/") {
        let Some(file) = ui::asset(path) else {
            return Reply::text("404 page not found\n").with_status(StatusCode::NOT_FOUND);
        };
        let mut reply = Reply::bytes(file.content_type, content(file.gzip, is_gzip));
        if is_gzip {
            reply.headers.insert(CONTENT_ENCODING, header("gzip"));
        }
        reply.headers.insert(CACHE_CONTROL, header("public, max-age=31536000, immutable"));
        reply
    } else {
        let mut reply = Reply::text(ui::page(place));
        reply.headers.insert(CONTENT_TYPE, header("text/html; charset=utf-8"));
        reply.headers.insert(CACHE_CONTROL, header("no-cache"));
        reply
    };
    reply.headers.insert(CONTENT_SECURITY_POLICY, header(POLICY));
    reply.headers.insert(X_CONTENT_TYPE_OPTIONS, header("nosniff"));
    reply.headers.insert(X_FRAME_OPTIONS, header("DENY"));
    reply.headers.insert(REFERRER_POLICY, header("no-referrer"));
    reply
}

/// The file's content, decompressed if the client does not accept gzip.
fn content(gzip: &'static [u8], is_gzip: bool) -> Bytes {
    if is_gzip {
        return Bytes::from_static(gzip);
    }
    let mut plain = Vec::new();
    GzDecoder::new(gzip).read_to_end(&mut plain).expect("the build has compressed it");
    plain.into()
}

#[cfg(test)]
mod tests {
    use http::StatusCode;
    use http::header::{CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE};

    use super::{PageSettings, serve};
    use crate::http::Body;

    const PLACE: PageSettings<'_> = PageSettings {
        base: "/ui/",
        depth: 0,
        acls: false,
        migrates: false,
        datacenter: "dc1",
        primary: "dc1",
        node: "here",
    };

    #[test]
    fn views_get_the_page_and_files_are_kept_for_ever() {
        for path in ["", "dc1/services", "dc1/kv/a.js"] {
            let page = serve(PLACE, path, true);
            assert_eq!(page.headers[CONTENT_TYPE], "text/html; charset=utf-8", "{path}");
            assert_eq!(page.headers[CACHE_CONTROL], "no-cache", "{path}");
        }
        let path = format!("assets/{}/main.js", ui::VERSION);
        let packed = serve(PLACE, &path, true);
        assert_eq!(packed.headers[CONTENT_ENCODING], "gzip");
        assert!(packed.headers[CACHE_CONTROL].to_str().unwrap().contains("immutable"));
        let plain = serve(PLACE, &path, false);
        assert!(!plain.headers.contains_key(CONTENT_ENCODING));
        let Body::Full(text) = plain.body else { panic!("a file is known as a whole") };
        assert!(text.ends_with(b"})();\n"));
    }

    #[test]
    fn files_of_other_versions_are_not_there() {
        assert_eq!(serve(PLACE, "assets/0/main.js", true).status, StatusCode::NOT_FOUND);
    }
}
