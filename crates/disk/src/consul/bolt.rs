//! Reads BoltDB files, in which Consul keeps its raft log and the table of its write-ahead log.
//!
//! A file is a tree of pages. The root names buckets, each of which is a tree of its own, or, if it is small, a single
//! page inside the root's value. Two meta pages are written alternately; the newest intact one is valid.
//!
//! Invariants: nothing is written, and a file that a running Consul holds is refused. Damage ends in an error, not in
//! a loop or a panic.

use std::fs::{File, TryLockError};
use std::path::Path;

use platform::files::FileExt as _;

const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
const HEADER_BYTES: usize = 16;
const ELEMENT_BYTES: usize = 16;
/// The length of the checksummed part of a meta page. The checksum follows it.
const META_BYTES: usize = 56;
const BRANCH: u16 = 1;
const LEAF: u16 = 2;
/// A value that is a bucket.
const BUCKET: u32 = 1;
/// Limit for the depth of a tree. No disk could hold a tree this deep.
const DEPTH_MAX: u32 = 24;
/// Page sizes to try: the second meta page starts one page into the file, and a damaged first one does not tell the
/// size.
const PAGE_BYTES: [u64; 7] = [4096, 8192, 16384, 32768, 65536, 2048, 1024];

pub(super) struct Bolt {
    file: File,
    file_bytes: u64,
    page_bytes: u64,
    root: u64,
}

struct Meta {
    page_bytes: u64,
    root: u64,
    transaction: u64,
}

type Each<'a> = dyn FnMut(&[u8], &[u8]) -> Result<(), String> + 'a;
/// Like `Each`, but also receives the entry's flags.
type EachFlagged<'a> = dyn FnMut(u32, &[u8], &[u8]) -> Result<(), String> + 'a;

impl Bolt {
    pub(super) fn open(path: &Path) -> Result<Bolt, String> {
        let file = File::open(path).map_err(|error| error.to_string())?;
        match file.try_lock_shared() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err("a running Consul uses it; stop that first".to_owned()),
            Err(TryLockError::Error(error)) => return Err(error.to_string()),
        }
        let file_bytes = file.metadata().map_err(|error| error.to_string())?.len();
        let first = read_meta(&file, 0);
        let second = match &first {
            Some(meta) => read_meta(&file, meta.page_bytes),
            None => PAGE_BYTES.iter().find_map(|at| read_meta(&file, *at)),
        };
        let newest = first.into_iter().chain(second).max_by_key(|meta| meta.transaction);
        let Meta { page_bytes, root, .. } = newest.ok_or("not a BoltDB file, or damaged")?;
        Ok(Bolt { file, file_bytes, page_bytes, root })
    }

    /// Calls `each` with every key of a bucket and its value, in the order of the keys.
    pub(super) fn entries(&self, bucket: &str, each: &mut Each<'_>) -> Result<(), String> {
        let mut found = None;
        self.walk(&self.page(self.root)?, 0, &mut |flags, key, value| {
            if flags & BUCKET != 0 && key == bucket.as_bytes() {
                found = Some(value.to_vec());
            }
            Ok(())
        })?;
        let found = found.ok_or_else(|| format!("there is no bucket {bucket:?}"))?;
        let page = match number(&found, 0)? {
            0 => found.get(HEADER_BYTES..).ok_or("a bucket is truncated")?.to_vec(),
            root => self.page(root)?,
        };
        self.walk(&page, 0, &mut |_, key, value| each(key, value))
    }

    /// Reads a page and its overflow pages.
    fn page(&self, id: u64) -> Result<Vec<u8>, String> {
        let at = id.checked_mul(self.page_bytes).filter(|at| *at < self.file_bytes);
        let at = at.ok_or_else(|| format!("page {id} is beyond the end"))?;
        let mut header = [0; HEADER_BYTES];
        self.file.read_exact_at(&mut header, at).map_err(|error| format!("page {id}: {error}"))?;
        let bytes = (u64::from(small(&header, 12)?) + 1).saturating_mul(self.page_bytes);
        if number(&header, 0)? != id || bytes > self.file_bytes - at {
            return Err(format!("page {id} is damaged"));
        }
        let mut page = vec![0; usize::try_from(bytes).map_err(|error| error.to_string())?];
        self.file.read_exact_at(&mut page, at).map_err(|error| format!("page {id}: {error}"))?;
        Ok(page)
    }

    fn walk(&self, page: &[u8], depth: u32, each: &mut EachFlagged<'_>) -> Result<(), String> {
        let (kind, count) = (half(page, 8)?, half(page, 10)?);
        if depth > DEPTH_MAX {
            return Err("the page tree is too deep".to_owned());
        }
        for element in 0..usize::from(count) {
            let at = HEADER_BYTES + element * ELEMENT_BYTES;
            match kind {
                BRANCH => self.walk(&self.page(number(page, at + 8)?)?, depth + 1, each)?,
                LEAF => {
                    let [flags, position, key, value] = [0, 4, 8, 12].map(|offset| small(page, at + offset));
                    let [position, key, value] = [position?, key?, value?].map(|length| length as usize);
                    let key_at = at + position;
                    let (keys, values) = (key_at..key_at + key, key_at + key..key_at + key + value);
                    let (Some(key), Some(value)) = (page.get(keys), page.get(values)) else {
                        return Err("an entry reaches beyond its page".to_owned());
                    };
                    each(flags?, key, value)?;
                }
                kind => return Err(format!("a page of type {kind} is in the tree")),
            }
        }
        Ok(())
    }
}

/// Reads the meta page at this offset; `None` if it is damaged.
fn read_meta(file: &File, at: u64) -> Option<Meta> {
    let mut page = [0; HEADER_BYTES + META_BYTES + 8];
    file.read_exact_at(&mut page, at).ok()?;
    let meta = &page[HEADER_BYTES..];
    let is_whole = small(meta, 0).ok()? == MAGIC
        && small(meta, 4).ok()? == VERSION
        && number(meta, META_BYTES).ok()? == fnv1a(&meta[..META_BYTES]);
    let page_bytes = u64::from(small(meta, 8).ok()?);
    (is_whole && page_bytes >= 1024).then_some(Meta {
        page_bytes,
        root: number(meta, 16).ok()?,
        transaction: number(meta, 48).ok()?,
    })
}

/// The checksum of meta pages (FNV-1a with 64 bits).
fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xCBF2_9CE4_8422_2325, |sum, byte| (sum ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01B3))
}

fn bytes_at<const N: usize>(bytes: &[u8], at: usize) -> Result<[u8; N], String> {
    let found = at.checked_add(N).and_then(|end| bytes.get(at..end)).and_then(|found| found.try_into().ok());
    found.ok_or_else(|| "a page is truncated".to_owned())
}

fn half(bytes: &[u8], at: usize) -> Result<u16, String> {
    bytes_at(bytes, at).map(u16::from_le_bytes)
}

fn small(bytes: &[u8], at: usize) -> Result<u32, String> {
    bytes_at(bytes, at).map(u32::from_le_bytes)
}

fn number(bytes: &[u8], at: usize) -> Result<u64, String> {
    bytes_at(bytes, at).map(u64::from_le_bytes)
}
