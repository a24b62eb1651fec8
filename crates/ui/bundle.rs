//! Puts the modules of the UI into one file, so that a first visit is one request instead of thirty.
//!
//! It knows only what our modules use, and fails the build on anything else: imports by name at the beginning of a line,
//! exports of constants, functions and classes, no cycles. Each module becomes a function that returns its exports.

use std::fs;
use std::path::{Component, Path, PathBuf};

/// The declaration keywords that may follow `export`.
const EXPORTS: [&str; 4] = ["const ", "function ", "async function ", "class "];

/// Libraries stay files of their own. The names that are imported from them must be unique in the whole bundle.
const VENDOR: &str = "vendor";

/// The text of `entry`, a module below `root`, and of everything that it imports.
pub(crate) fn bundle(root: &Path, entry: &str) -> String {
    let mut bundle = Bundle { root, done: Vec::new(), open: Vec::new(), libraries: String::new(), text: String::new() };
    bundle.add(Path::new(entry));
    bundle.libraries + &bundle.text
}

struct Bundle<'a> {
    root: &'a Path,
    done: Vec<PathBuf>,
    /// The modules whose imports are being added.
    open: Vec<PathBuf>,
    /// The statements that import libraries.
    libraries: String,
    text: String,
}

impl Bundle<'_> {
    /// Adds a module after its imports, unless it was already added. Returns its index.
    fn add(&mut self, module: &Path) -> usize {
        if let Some(number) = self.done.iter().position(|done| done == module) {
            return number;
        }
        assert!(!self.open.iter().any(|open| open == module), "{} has an import cycle", module.display());
        self.open.push(module.to_owned());
        let text = fs::read_to_string(self.root.join(module))
            .unwrap_or_else(|error| panic!("{} can't be read: {error}", module.display()));
        let (mut body, mut exports) = (String::new(), Vec::new());
        let mut lines = text.lines();
        while let Some(line) = lines.next() {
            if line.starts_with("import ") {
                let mut statement = line.to_owned();
                while !statement.ends_with(';') {
                    statement += lines.next().expect("an import ends");
                }
                body += &self.import(module, &statement);
            } else if let Some(declared) = line.strip_prefix("export ") {
                exports.push(name_of(declared).unwrap_or_else(|| panic!("{}: {line}", module.display())));
                body += declared;
            } else {
                // Dynamic imports are relative to the bundle's location.
                body += &line.replace("import(\"../", "import(\"./");
            }
            body.push('\n');
        }
        self.open.pop();
        self.done.push(module.to_owned());
        let number = self.done.len() - 1;
        self.text += &format!("const m{number} = (() => {{\n{body}return {{ {} }};\n}})();\n", exports.join(", "));
        number
    }

    /// Rewrites an import statement for the bundle.
    fn import(&mut self, from: &Path, statement: &str) -> String {
        let parts: Vec<&str> = statement.split('"').collect();
        let [names, target, ";"] = parts[..] else { panic!("{}: {statement}", from.display()) };
        let module = beside(from, target);
        if module.starts_with(VENDOR) {
            self.libraries += &format!("{names}\"./{}\";\n", module.display());
            return String::new();
        }
        let number = self.add(&module);
        match names.trim_start_matches("import").trim().trim_end_matches("from").trim() {
            "" => String::new(),
            names => format!("const {} = m{number};", names.replace(" as ", ": ")),
        }
    }
}

/// The name in a declaration.
fn name_of(declared: &str) -> Option<String> {
    let rest = EXPORTS.iter().find_map(|kind| declared.strip_prefix(kind))?;
    let name: String = rest.chars().take_while(|c| c.is_alphanumeric() || *c == '_' || *c == '$').collect();
    (!name.is_empty()).then_some(name)
}

/// Resolves the import path `target` relative to `from`.
fn beside(from: &Path, target: &str) -> PathBuf {
    let mut path = from.parent().map(Path::to_owned).unwrap_or_default();
    for part in Path::new(target).components() {
        match part {
            Component::ParentDir => assert!(path.pop(), "{target} leaves the directory"),
            Component::CurDir => {}
            part => path.push(part),
        }
    }
    path
}
