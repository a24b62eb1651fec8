//! The function names of a release binary, which has a compressed list instead of a symbol table.
//!
//! `crates/curule/compress-symbols.sh` writes the list: one line for each function, with its address in hex and its name,
//! in the order of the addresses.

use std::io;
use std::ops::Range;

use findshlibs::{IterationControl, SharedLibrary, TargetSharedLibrary};
use flate2::read::GzDecoder;
use object::read::elf::ElfFile64;
use object::{NativeEndian, Object, ObjectSection};

const SECTION: &str = ".function_names";

pub(super) struct FunctionNames {
    /// Where this binary is in memory.
    loaded: Range<usize>,
    functions: Vec<(usize, String)>,
}

impl FunctionNames {
    /// `None` if this binary has no list.
    pub(super) fn load() -> Option<Self> {
        let file = object::ReadCache::new(std::fs::File::open("/proc/self/exe").ok()?);
        let compressed = ElfFile64::<NativeEndian, _>::parse(&file).ok()?.section_by_name(SECTION)?.data().ok()?;
        let list = io::read_to_string(GzDecoder::new(compressed)).ok()?;
        let mut names = None;
        // The first one is the binary itself.
        TargetSharedLibrary::each(|binary| {
            let start = binary.actual_load_addr().0;
            names = Some(Self::parse(&list, binary.virtual_memory_bias().0, start..start + binary.len()));
            IterationControl::Break
        });
        names
    }

    fn parse(list: &str, bias: usize, loaded: Range<usize>) -> Self {
        let functions = list.lines().filter_map(|line| {
            let (address, name) = line.split_once(' ')?;
            Some((usize::from_str_radix(address, 16).ok()? + bias, name.to_owned()))
        });
        FunctionNames { loaded, functions: functions.collect() }
    }

    /// The function that contains this address.
    pub(super) fn at(&self, address: usize) -> Option<&str> {
        let (_, name) = self.functions[..self.functions.partition_point(|(start, _)| *start <= address)].last()?;
        self.loaded.contains(&address).then_some(name)
    }
}

#[cfg(test)]
mod tests {
    use super::FunctionNames;

    #[test]
    fn an_address_belongs_to_the_function_before_it() {
        let names = FunctionNames::parse("10 main\n2a <A as B>::c\n", 0x1000, 0x1000..0x1100);
        let found = [0x100f, 0x1010, 0x1029, 0x102a, 0x1100].map(|address| names.at(address));
        assert_eq!(found, [None, Some("main"), Some("main"), Some("<A as B>::c"), None]);
    }
}
