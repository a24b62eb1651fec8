//! The commands that the binary adds to the command line, because they need the code of a server or an agent.

use cli::commands::Table;

pub(crate) const ADDED: Table =
    &[crate::exec_command::COMMANDS, crate::member::COMMANDS, migrate::COMMANDS, proxy::COMMANDS];

#[cfg(test)]
mod tests {
    use cli::commands::{all, find};

    use super::ADDED;

    #[test]
    fn paths_are_unique_and_each_parent_is_a_group() {
        let mut paths: Vec<&str> = all(ADDED).map(|command| command.path).collect();
        let count = paths.len();
        paths.sort_unstable();
        paths.dedup();
        assert_eq!(paths.len(), count);
        for path in paths {
            if let Some((parent, _)) = path.rsplit_once(' ') {
                assert!(find(ADDED, parent).is_some_and(|parent| parent.run.is_none()), "{path}");
            }
        }
    }

    #[test]
    fn flag_names_are_unique_within_a_command_and_defaults_are_valid() {
        for command in all(ADDED) {
            let mut names: Vec<&str> = command.flags().map(|flag| flag.name).collect();
            let count = names.len();
            names.sort_unstable();
            names.dedup();
            assert_eq!(names.len(), count, "{}", command.path);
            for flag in command.flags().filter(|flag| !flag.default.is_empty()) {
                let given = [format!("-{}={}", flag.name, flag.default)];
                assert!(go::flags::parse(command.flags(), &given).is_ok(), "{} -{}", command.path, flag.name);
            }
        }
    }
}
