//! The web UI: static files, compressed into the program.
//!
//! The files use only the public HTTP API. Their URLs contain a hash of their content, so that browsers may cache them
//! forever and still see a new version at once. This crate holds the files; `api` serves them.

include!(concat!(env!("OUT_DIR"), "/files.rs"));

/// One file as it is sent.
#[derive(Debug, Clone, Copy)]
pub struct File {
    /// Its path below `web/`.
    pub name: &'static str,
    pub content_type: &'static str,
    pub gzip: &'static [u8],
}

/// The file at `assets/<version>/<name>` below the UI's URL; `None` for an unknown version or file.
#[must_use]
pub fn asset(path: &str) -> Option<File> {
    let name = path.strip_prefix("assets/")?.strip_prefix(VERSION)?.strip_prefix('/')?;
    FILES.iter().find(|file| file.name == name).copied()
}

/// The agent's settings that are embedded in the page.
#[derive(Debug, Clone, Copy)]
pub struct PageSettings<'a> {
    /// The UI's base path, such as `/ui/`. Validated to need no escaping.
    pub base: &'a str,
    /// How many slashes the page's own path has below `base`.
    pub depth: usize,
    /// Whether ACLs are enabled.
    pub acls: bool,
    /// Whether the agent is a server in a live migration.
    pub migrates: bool,
    /// The agent's datacenter. Needs no escaping.
    pub datacenter: &'a str,
    /// The datacenter in which config entries are written. Needs no escaping.
    pub primary: &'a str,
    /// The agent's node name. Services on this node can be changed through this agent.
    pub node: &'a str,
}

/// The index page, which is served for every view.
#[must_use]
pub fn page(place: PageSettings<'_>) -> String {
    filled(PAGE, place, &format!("assets/{VERSION}"))
}

/// Fills in the placeholders of a page.
#[must_use]
pub fn filled(page: &str, settings: PageSettings<'_>, assets: &str) -> String {
    let PageSettings { base, depth, acls, migrates, datacenter, primary, node } = settings;
    let [acls, migration] = [acls, migrates].map(|is_on| if is_on { "on" } else { "off" });
    let page = page
        .replace("{base}", base)
        // A relative address still works if a proxy puts a prefix in front of the path.
        .replace("{up}", &format!("./{}", "../".repeat(depth)))
        .replace("{acls}", acls)
        .replace("{migration}", migration)
        .replace("{primary}", primary)
        .replace("{datacenter}", datacenter);
    // Last, so that placeholders in the node name are not expanded.
    page.replace("{assets}", assets).replace("{node}", &escaped(node))
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::{FILES, PageSettings, asset, page};

    const PLACE: PageSettings<'_> = PageSettings {
        base: "/ui/",
        depth: 2,
        acls: true,
        migrates: false,
        datacenter: "dc1",
        primary: "dc1",
        node: "a\"<b>",
    };

    /// The size limit for the page and the files that it loads initially. With the API's responses, they stay under 150 KB.
    const FIRST_VISIT_MAX: usize = 140_000;

    #[test]
    fn all_referenced_assets_exist() {
        let page = page(PLACE);
        assert!(page.contains("<base href=\"./../../\" />"), "{page}");
        let named: Vec<&str> = page.split('"').filter(|text| text.starts_with("assets/")).collect();
        assert_eq!(named.len(), 4, "the icon, the style, the library and one script: {named:?}");
        for address in named {
            assert!(asset(address).is_some(), "{address}");
        }
        assert!(!page.contains('{'), "{page}");
        assert!(page.contains("<meta name=\"node\" content=\"a&quot;&lt;b&gt;\" />"), "{page}");
    }

    #[test]
    fn other_versions_and_files_are_not_there() {
        for path in ["assets/000000000000/main.js", "assets/main.js", "main.js", "assets/"] {
            assert!(asset(path).is_none(), "{path}");
        }
    }

    #[test]
    fn a_first_visit_is_small() {
        let size: usize = FILES.iter().filter(|file| !file.name.contains("yaml")).map(|file| file.gzip.len()).sum();
        assert!(size + page(PLACE).len() < FIRST_VISIT_MAX, "{size} bytes");
    }
}
