//! Reads configuration files, directories, fragments and flags, and merges them into one [`RawConfig`].
//!
//! Invariants: directories are read in the order of file names and not recursively; files in a directory that are
//! neither `.json` nor `.hcl` are skipped with a warning unless a format was forced (naming such a file explicitly is
//! an error); a later source overrides an earlier one; every file overrides the settings in a [`DEFAULTS_COMMENT`].

#![expect(clippy::disallowed_methods, reason = "runs at start-up, or in the lane of a reload")]

use std::fmt;
use std::fs;
use std::path::Path;

use crate::decode::{self, Fault, Format};
use crate::error::{Error, several};
use crate::flags::Flags;
use crate::written::{RawConfig, Setting};
use crate::{defaults, deprecated, unbuilt};

/// At the start of a line of an HCL file, this opens a comment whose settings are defaults. Consul skips it.
pub const DEFAULTS_COMMENT: &str = "/* curule:default";

/// Largest configuration file that is read.
const MAX_FILE_BYTES: u64 = hcl::MAX_TEXT_BYTES as u64;

/// Keys of the 1.7 series that had no effect in the end, and that 1.22 no longer knows.
/// Compat: 1.22 still accepts the first one. We accept the others, too, so that an agent starts with an old file.
const REMOVED_KEYS: &[&str] = &["acl_enforce_version_8", "acl_disabled_ttl", "acl.disabled_ttl"];

/// A configuration text and where it came from.
#[derive(Clone, PartialEq, Eq)]
pub struct Source {
    pub name: String,
    pub format: Format,
    pub text: Vec<u8>,
}

impl Source {
    /// Whether this source has a value for the key. A default does not count.
    #[must_use]
    pub fn sets(&self, key: &str) -> bool {
        parse(self, &mut Vec::new()).is_ok_and(|written| written.has(key))
    }

    /// The content of each [`DEFAULTS_COMMENT`]. It keeps its lines and columns, for error messages.
    fn defaults(&self) -> Option<Source> {
        let text = hcl::decode(&self.text).ok()?;
        if self.format != Format::Hcl || !text.contains(DEFAULTS_COMMENT) {
            return None;
        }

        let mut defaults = String::new();
        let mut last_line = 1;
        for comment in hcl::comments(&text, DEFAULTS_COMMENT) {
            let Some(settings) = settings_in(&comment) else { continue };

            // The comment starts a line, so the previous one has ended on an earlier line.
            defaults += &"\n".repeat(comment.position.line - last_line);
            defaults += &" ".repeat(DEFAULTS_COMMENT.len());
            defaults += settings;
            last_line = comment.position.line + settings.matches('\n').count();
        }

        Some(Source { name: self.name.clone(), format: Format::Hcl, text: defaults.into_bytes() })
    }
}

/// The content of this comment, if it is a [`DEFAULTS_COMMENT`].
fn settings_in(comment: &hcl::Comment) -> Option<&str> {
    let settings = comment.text.strip_prefix(DEFAULTS_COMMENT)?.strip_suffix("*/")?;
    (comment.position.column == 1 && settings.starts_with(char::is_whitespace)).then_some(settings)
}

impl fmt::Debug for Source {
    /// Without the text: it may hold secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Source").field("name", &self.name).field("format", &self.format).finish_non_exhaustive()
    }
}

/// All sources of a configuration.
#[derive(Debug, Clone, Default)]
pub struct Sources {
    pub flags: Flags,
    /// The files of `-config-file` and `-config-dir`, in order.
    pub files: Vec<Source>,
    /// Warnings from reading the files.
    pub warnings: Vec<String>,
}

impl Sources {
    /// Reads the files that the flags name.
    pub fn read(flags: Flags) -> Result<Sources, Error> {
        let forced = match flags.config_format.as_deref() {
            None | Some("") => None,
            Some("hcl") => Some(Format::Hcl),
            Some("json") => Some(Format::Json),
            Some(_) => {
                return Err(Error::new("config: -config-format must be either 'hcl' or 'json'"));
            }
        };
        let mut sources = Sources::default();
        for path in &flags.config_paths {
            sources.read_path(Path::new(path), forced)?;
        }
        sources.warnings.splice(0..0, flags.warnings.iter().cloned());
        sources.flags = flags;
        Ok(sources)
    }

    fn read_path(&mut self, path: &Path, forced: Option<Format>) -> Result<(), Error> {
        let shown = path.display();
        let metadata = fs::metadata(path).map_err(|error| {
            Error::new(format!("config: Open failed on {shown}. open {shown}: {}", go::reason(&error)))
        })?;
        if !metadata.is_dir() {
            let Some(format) = forced.or_else(|| format_of(path)) else {
                return Err(Error::new(format!(
                    "file {shown} has unknown extension; must be .hcl or .json, or config format must be set"
                )));
            };
            self.files.push(read_file(path, format)?);
            return Ok(());
        }
        let failed =
            |error: &std::io::Error| Error::new(format!("config: Readdir failed on {shown}. {}", go::reason(error)));
        let mut names = Vec::new();
        for entry in fs::read_dir(path).map_err(|error| failed(&error))? {
            names.push(entry.map_err(|error| failed(&error))?.file_name());
        }
        names.sort();
        for name in names {
            let listed = path.join(&name);
            let is_link = fs::symlink_metadata(&listed).is_ok_and(|metadata| metadata.file_type().is_symlink());
            // Compat: for a symbolic link, the name of its target is used, also to find the format.
            let file = if is_link {
                fs::canonicalize(&listed)
                    .map_err(|error| Error::new(format!("lstat {}: {}", listed.display(), go::reason(&error))))?
            } else {
                listed
            };
            if file.is_dir() {
                continue;
            }
            match forced.or_else(|| format_of(&file)) {
                Some(format) => self.files.push(read_file(&file, format)?),
                None => self.warnings.push(format!(
                    "skipping file {}, extension must be .hcl or .json, or config format must be set",
                    file.display()
                )),
            }
        }
        Ok(())
    }

    /// Merges all sources with the defaults, and returns warnings, too.
    pub fn merge(&self) -> Result<(RawConfig, Vec<String>), Error> {
        let mut warnings = self.warnings.clone();
        let (flag_lists, mut flag_values) = self.flags.written.clone().split_lists();
        let mut merged = defaults::under(self.flags.dev);
        for mut from_flags in [flag_lists.clone(), flag_values.clone()] {
            warnings.extend(unbuilt::without_effect(&from_flags));
            warnings.extend(unbuilt::enterprise(&mut from_flags));
        }
        merged.merge(flag_lists);
        let defaults: Vec<_> = self.files.iter().filter_map(Source::defaults).collect();
        for file in defaults.iter().chain(&self.files) {
            merged.merge(self.one(file, &mut warnings)?);
        }
        merged.merge(std::mem::take(&mut flag_values));
        for (index, fragment) in self.flags.hcl.iter().enumerate() {
            let source =
                Source { name: format!("flags-{index}.hcl"), format: Format::Hcl, text: fragment.clone().into_bytes() };
            merged.merge(self.one(&source, &mut warnings)?);
        }
        merged.merge(defaults::over(self.flags.dev));
        Ok((merged, warnings))
    }

    fn one(&self, source: &Source, warnings: &mut Vec<String>) -> Result<RawConfig, Error> {
        let mut written = parse(source, warnings)?;
        warnings.extend(unbuilt::enterprise(&mut written));
        warnings.extend(deprecated::migrate(&mut written));
        warnings.extend(unbuilt::without_effect(&written));
        // Add a single `check` or `service` to the list now. Otherwise one from a later source would replace it.
        for (one, many) in [("check", "checks"), ("service", "services")] {
            if let Some(Setting::Section(single)) = written.root.remove(one) {
                let mut all = written.root.sections(many).to_vec();
                all.push(single);
                written.put(many, Setting::Sections(all));
            }
        }
        Ok(written)
    }
}

/// Parses one source and checks it against the schema.
fn parse(source: &Source, warnings: &mut Vec<String>) -> Result<RawConfig, Error> {
    if source.text.is_empty() {
        return Ok(RawConfig::default());
    }
    let failed = |reason: &str| Error::new(format!("failed to parse {}: {reason}", source.name));
    let text = hcl::decode(&source.text).map_err(|error| failed(&error.to_string()))?;
    let object = match source.format {
        Format::Json => hcl::json::parse_file(&text),
        Format::Hcl => hcl::parse_noting_rest(&text).map(|(object, rest)| {
            if let Some(hcl::Position { line, column }) = rest {
                let place = format!("{}:{line}:{column}", source.name);
                warnings.push(format!("{place}: what stands after the JSON object is ignored"));
            }
            object
        }),
    };
    let mut object = object.map_err(|error| failed(&error.to_string()))?;
    warnings.extend(drop_removed_keys(&mut object));
    decode::decode(&object, source.format).map_err(|fault| match fault {
        Fault::Types(wrong) => {
            let lines: Vec<String> = wrong.iter().map(|message| format!("* {message}")).collect();
            failed(&format!("{} error(s) decoding:\n\n{}", wrong.len(), lines.join("\n")))
        }
        Fault::UnknownKeys(keys) => {
            let message = |(key, nearest): &(String, Option<&str>)| match nearest {
                Some(nearest) => format!("invalid config key {key} (did you mean {nearest:?}?)"),
                None => format!("invalid config key {key}"),
            };
            failed(&several(&keys.iter().map(message).collect::<Vec<_>>()))
        }
    })
}

fn drop_removed_keys(object: &mut hcl::Object) -> Vec<String> {
    let mut warnings = Vec::new();
    for path in REMOVED_KEYS {
        let found = match path.split_once('.') {
            None => remove(object, path),
            Some((section, name)) => {
                let mut found = false;
                for entry in object.entries.iter_mut().filter(|entry| entry.key == section) {
                    if let hcl::Kind::Object(inner) = &mut entry.value.kind {
                        found |= remove(inner, name);
                    }
                }
                found
            }
        };
        if found {
            warnings.push(format!("config key {path:?} is deprecated and should be removed"));
        }
    }
    warnings
}

fn remove(object: &mut hcl::Object, key: &str) -> bool {
    let before = object.entries.len();
    object.entries.retain(|entry| entry.key != key);
    object.entries.len() < before
}

fn read_file(path: &Path, format: Format) -> Result<Source, Error> {
    let shown = path.display();
    let failed = |reason: &str| Error::new(format!("config: failed to read {shown}: {reason}"));
    let length = fs::metadata(path).map_err(|error| failed(&go::reason(&error)))?.len();
    if length > MAX_FILE_BYTES {
        return Err(failed(&format!("longer than {MAX_FILE_BYTES} bytes")));
    }
    let text = fs::read(path).map_err(|error| failed(&format!("open {shown}: {}", go::reason(&error))))?;
    Ok(Source { name: shown.to_string(), format, text })
}

fn format_of(path: &Path) -> Option<Format> {
    // Ignores case, for files that come from Windows.
    let name = path.as_os_str().as_encoded_bytes().to_ascii_lowercase();
    if name.ends_with(b".json") {
        Some(Format::Json)
    } else if name.ends_with(b".hcl") {
        Some(Format::Hcl)
    } else {
        None
    }
}
