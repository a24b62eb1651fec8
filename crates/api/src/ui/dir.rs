//! `ui_config.dir`: the files of a directory instead of the built-in web UI.
//!
//! Invariants: nothing outside the directory is served, unless a link in it leads there.

use std::path::{Component, Path, PathBuf};
use std::sync::LazyLock;

use bytes::Bytes;
use http::StatusCode;
use http::header::{CACHE_CONTROL, HeaderValue};
use net::blocking::Lane;
use ui::PageSettings;

use crate::http::Reply;

/// Larger files are not served, to limit memory use.
const FILE_MAX: u64 = 64 << 20;
const PAGE: &str = "index.html";
const HTML: &str = "text/html; charset=utf-8";
const TYPES: [(&str, &str); 17] = [
    ("css", "text/css; charset=utf-8"),
    ("gif", "image/gif"),
    ("html", HTML),
    ("ico", "image/x-icon"),
    ("jpeg", "image/jpeg"),
    ("jpg", "image/jpeg"),
    ("js", "text/javascript; charset=utf-8"),
    ("json", "application/json"),
    ("map", "application/json"),
    ("mjs", "text/javascript; charset=utf-8"),
    ("png", "image/png"),
    ("svg", "image/svg+xml"),
    ("txt", "text/plain; charset=utf-8"),
    ("wasm", "application/wasm"),
    ("webp", "image/webp"),
    ("woff", "font/woff"),
    ("woff2", "font/woff2"),
];

/// Serves the file at `path` below the UI's URL. Unknown paths get `index.html`, for client-side routing.
pub async fn serve(dir: &Path, place: PageSettings<'_>, path: &str) -> Reply {
    let file = match inside(dir, path) {
        Some(file) if !path.is_empty() && path != PAGE => {
            read(&file).await.map(|content| (content_type(&file), content))
        }
        _ => None,
    };
    let file = match file {
        Some(file) => Some(file),
        // Compat: Consul fills in its index file, too.
        None => read(&dir.join(PAGE)).await.map(|page| match std::str::from_utf8(&page) {
            Ok(text) => (HTML, ui::filled(text, place, ".").into()),
            Err(_) => (HTML, page),
        }),
    };
    let Some((content_type, content)) = file else {
        return Reply::text("404 page not found\n").with_status(StatusCode::NOT_FOUND);
    };
    let mut reply = Reply::bytes(content_type, content);
    reply.headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    reply
}

/// The file's location, unless `path` escapes the directory.
fn inside(dir: &Path, path: &str) -> Option<PathBuf> {
    let path = Path::new(path);
    path.components().all(|part| matches!(part, Component::Normal(_))).then(|| dir.join(path))
}

#[expect(clippy::disallowed_methods, reason = "runs in a lane")]
async fn read(file: &Path) -> Option<Bytes> {
    static LANE: LazyLock<Lane> = LazyLock::new(|| Lane::new(8));
    let file = file.to_owned();
    let read = move || {
        std::fs::metadata(&file).ok().filter(|about| about.is_file() && about.len() <= FILE_MAX)?;
        std::fs::read(file).ok().map(Bytes::from)
    };
    LANE.run(read).await
}

fn content_type(file: &Path) -> &'static str {
    let extension = file.extension().and_then(|extension| extension.to_str()).unwrap_or_default();
    let found = TYPES.iter().find(|(known, _)| known.eq_ignore_ascii_case(extension));
    found.map_or("application/octet-stream", |(_, content_type)| content_type)
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::inside;

    #[test]
    fn paths_stay_in_the_directory() {
        let dir = Path::new("/page");
        assert_eq!(inside(dir, "lib/a.js").as_deref(), Some(Path::new("/page/lib/a.js")));
        for path in ["../secret", "lib/../../secret", "/etc/passwd"] {
            assert_eq!(inside(dir, path), None, "{path}");
        }
    }
}
