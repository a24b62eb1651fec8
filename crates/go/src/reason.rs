//! Error messages of the operating system.

use std::io;

/// The errors of files, sockets and processes for which musl has other words than Go and glibc, by their number on Linux.
const UNLIKE_MUSL: [(i32, &str); 25] = [
    (5, "input/output error"),
    (10, "no child processes"),
    (12, "cannot allocate memory"),
    (16, "device or resource busy"),
    (18, "invalid cross-device link"),
    (24, "too many open files"),
    (25, "inappropriate ioctl for device"),
    (29, "illegal seek"),
    (35, "resource deadlock avoided"),
    (36, "file name too long"),
    (40, "too many levels of symbolic links"),
    (88, "socket operation on non-socket"),
    (90, "message too long"),
    (95, "operation not supported"),
    (98, "address already in use"),
    (99, "cannot assign requested address"),
    (101, "network is unreachable"),
    (102, "network dropped connection on reset"),
    (103, "software caused connection abort"),
    (106, "transport endpoint is already connected"),
    (107, "transport endpoint is not connected"),
    (110, "connection timed out"),
    (113, "no route to host"),
    (117, "structure needs cleaning"),
    (122, "disk quota exceeded"),
];

/// The operating system's reason as Go prints it: `connection refused`.
#[must_use]
pub fn reason(error: &io::Error) -> String {
    let is_reworded = |(number, _): &&(i32, &str)| cfg!(target_env = "musl") && error.raw_os_error() == Some(*number);
    if let Some((_, words)) = UNLIKE_MUSL.iter().find(is_reworded) {
        return (*words).to_owned();
    }

    let text = error.to_string();
    // std prints `Connection refused (os error 111)`.
    let bare = match (error.raw_os_error(), text.rfind(" (os error ")) {
        (Some(_), Some(cut)) => &text[..cut],
        _ => return text,
    };
    let mut letters = bare.chars();
    match (letters.next(), letters.next()) {
        // Go keeps abbreviations such as `RFS specific error`, but starts words in lower case.
        (Some(first), Some(second)) if first.is_ascii_uppercase() && second.is_ascii_lowercase() => {
            format!("{}{}", first.to_ascii_lowercase(), &bare[1..])
        }
        _ => bare.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::{UNLIKE_MUSL, reason};

    #[test]
    fn all_c_libraries_give_the_same_words() {
        for (number, words) in UNLIKE_MUSL {
            assert_eq!(reason(&io::Error::from_raw_os_error(number)), words);
        }
    }

    #[test]
    fn system_errors_read_as_in_go() {
        assert_eq!(reason(&io::Error::from_raw_os_error(111)), "connection refused");
        assert_eq!(reason(&io::Error::from_raw_os_error(2)), "no such file or directory");
        assert_eq!(reason(&io::Error::from_raw_os_error(101)), "network is unreachable");
        assert_eq!(reason(&io::Error::other("own words")), "own words");
    }
}
