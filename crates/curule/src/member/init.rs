//! `cluster init`: makes the first server, with an empty state or a backup's.
//!
//! The state is built in a draft directory, and moved into place when all of it is stored. So the command can be repeated
//! after any interruption, and no configuration ever says `bootstrap`.

#![expect(clippy::disallowed_methods, reason = "runs in the command line")]

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use agent::trust::member::{Files, Stored, gossip_address};
use cli::{Command, Exit, Invocation};
use cluster::features::member::{new_gossip_key, new_key, new_token_ids};
use go::flags::{Flag, Kind};
use server::wall_clock;
use state::acl::admit::FreshIds;
use state::member::{Authority, Founding, Grant, found, key_id, self_signed};
use state::{Index, Level, Limits, State};

use super::place::{FLAGS, Part, Place, block_on, failed};

/// Shorter certificates would keep the leader busy with renewals.
const CERTIFICATE_SECONDS_MIN: u64 = 20;
/// The file in `identity/` that names the backup from which this server was made.
const RESTORED: &str = "restored";
/// The command that brings client agents back names at most this many. Each passes the news on to those that it knows.
const ADDRESSES_MAX: usize = 16;

const OWN_FLAGS: &[Flag] = &[
    Flag::new("token-out", Kind::Text, "The new file for the management token. It is the one secret to keep."),
    Flag::new("datacenter", Kind::Text, "The datacenter's name. The default is the configuration's, or dc1."),
    Flag::new("certificate-ttl", Kind::Duration, "How long the members' certificates last.").or("720h"),
    Flag::new("restore", Kind::Text, "A backup of a managed cluster. Its data, keys and client agents are taken over."),
    Flag::new("age-identity", Kind::Text, "The file with the private key of an encrypted backup."),
    Flag::new("adopt", Kind::Bool, "Not supported yet."),
];

pub(super) const INIT: Command = Command {
    path: "cluster init",
    synopsis: "Makes this host the first server of a secured cluster",
    shape: "[options]",
    about: "Creates the cluster's keys and first tokens in the data directory, and writes cluster.hcl into\nthe \
            configuration directory. Then start the agent. Repeating the command keeps the cluster.",
    flags: &[FLAGS, OWN_FLAGS],
    run: Some(run),
};

fn run(invocation: &mut Invocation<'_>) -> Exit {
    invocation.at_most(0)?;
    if invocation.parsed.bool("adopt") {
        return Err("-adopt is not supported yet".into());
    }
    init(invocation).map_err(|error| format!("Error creating the cluster: {error}"))?;
    Ok(0)
}

fn init(invocation: &mut Invocation<'_>) -> Result<(), String> {
    let backup = invocation.parsed.given("restore").map(|path| read_backup(invocation, path)).transpose()?;
    let restored = backup.as_ref().and_then(State::authority);
    let asked = invocation.parsed.given("datacenter");
    if let Some(own) = restored.filter(|own| asked.is_some_and(|asked| !asked.eq_ignore_ascii_case(&own.datacenter))) {
        return Err(format!("the backup is of the datacenter {}, and a restore cannot rename it", own.datacenter));
    }

    let datacenter = restored.map_or(invocation.parsed.text("datacenter"), |authority| &authority.datacenter);
    let place = Place::new(invocation, &Part { is_server: true, datacenter, node: "" })?;
    place.require_own_data_dir()?;

    let draft = Draft(place.files().dir.join("draft"));
    let mut report = String::new();
    let clients = backup.as_ref().map(client_addresses).unwrap_or_default();
    match place.files().stored()?.or(draft.files().stored()?) {
        Some(Stored { grant, .. }) if !grant.is_server => {
            return Err(format!(
                "this host has joined the cluster as the client agent {:?}. To found a new cluster here, remove \
                 cluster.hcl and empty the data directory",
                grant.name
            ));
        }
        Some(Stored { grant, .. }) => {
            super::check(&place.runtime, &place.node_id, &grant)?;
            report += describe_existing(backup.as_ref(), &[&place.files().dir, &draft.0])?;
        }
        None if place.has_file() && backup.is_none() => return Err(lost_identity(&place)),
        None => report = block_on(write_draft(invocation, &place, &draft, backup))?,
    }
    draft.move_into(&place)?;

    let name = &invocation.program.name;
    let start = place.finish(name)?;
    let token_file = invocation.parsed.given("token-out").filter(|path| Path::new(path).exists()).unwrap_or("FILE");
    if token_file == "FILE" {
        report += "FILE stands for a file with a management token that the cluster already has.\n";
    }

    let invite = format!("{name} cluster invite -token-file={token_file}");
    invocation.io.say(format_args!(
        "{report}Start the server:\n\n    {start}\n\nThen invite each further host:\n\n    {invite} -server\n    {invite} \
         -service=NAME"
    ));
    if !clients.is_empty() {
        invocation.io.say(format_args!(
            "\nKeep the old servers off, and call the client agents that still run. They accept once they have noticed\n\
             that their servers are gone:\n\n    {name} join -retry-for=1m -token-file={token_file} {}",
            clients.join(" ")
        ));
    }
    Ok(())
}

/// The volume may not be mounted. A second cluster would take the place of a server of the first.
fn lost_identity(place: &Place) -> String {
    format!(
        "this host has a cluster.hcl, so it was a member, but {} has no identity. Bring that directory back, or join with \
         an invitation of -replace. To found a new cluster, remove cluster.hcl",
        place.runtime.data_dir.display()
    )
}

/// A restore may be repeated, but only with the same backup.
fn describe_existing(backup: Option<&State>, dirs: &[&Path]) -> Result<&'static str, String> {
    let Some(name) = backup.map(name_of) else {
        return Ok("This host is a server of a cluster already. Its keys and data stay, and no token was made.\n");
    };

    if dirs.iter().any(|dir| fs::read_to_string(dir.join(RESTORED)).is_ok_and(|restored| restored == name)) {
        Ok("This server was made from that backup already. Nothing was restored now, and no token was made.\n")
    } else {
        Err("this host is a member already. A restore needs an empty data directory".to_owned())
    }
}

fn name_of(backup: &State) -> String {
    format!("{} {}\n", backup.authority().map_or("", |authority| &authority.cluster), backup.applied().0)
}

fn client_addresses(backup: &State) -> Vec<String> {
    let nodes = backup.members().filter(|it| !it.is_server).filter_map(|member| backup.node_by_name(&member.name));
    let addresses: BTreeSet<SocketAddr> = nodes.filter_map(|node| gossip_address(node)).collect();

    addresses.iter().take(ADDRESSES_MAX).map(SocketAddr::to_string).collect()
}

fn read_backup(invocation: &Invocation<'_>, path: &str) -> Result<State, String> {
    let (mut state, index) = server::read_archive(cli::snapshot::open_archive(invocation, path)?, Limits::default())?;
    if state.authority().is_none() {
        return Err(format!(
            "{path} is not from a managed cluster. Run this without -restore, and then use `snapshot restore`"
        ));
    }
    state.restored_at(Index(index.0 + 1), state.level().max(Level::TIMELINE));
    Ok(state)
}

/// Returns what to tell the operator.
async fn write_draft(
    invocation: &Invocation<'_>,
    place: &Place,
    draft: &Draft,
    backup: Option<State>,
) -> Result<String, String> {
    let token_file = token_file(invocation, draft, backup.is_some())?;
    let management = FreshIds { secret_id: acl::Secret::default(), ..new_token_ids() };
    let management = if token_file.is_some() { new_token_ids() } else { management };
    let token = format!("{}\n", management.secret_id.expose());

    let key = new_key().await.map_err(|error| error.to_string())?;
    let pem = key.pem().clone();
    let shown = self_signed(key).map_err(|error| error.to_string())?.certificate().clone();
    let own = key_id(&shown.key_digest());

    let now = wall_clock().unix_seconds();
    let authority = match backup.as_ref().and_then(State::authority) {
        Some(restored) => restored.clone(),
        None => new_authority(invocation, place, now).await?,
    };
    let host = super::host(&place.runtime, &place.node_id, None).applicant;
    let address = host.addresses.rpc.clone();
    let mut report = backup.as_ref().map(describe_backup).unwrap_or_default();
    let source = backup.as_ref().map(name_of);

    let founding = Founding { key: own.clone(), host, tokens: [new_token_ids(), new_token_ids()], management, now };
    let state = found(backup.unwrap_or_else(|| State::new(Limits::default())), authority, founding);
    let state = state.map_err(|error| error.to_string())?;
    let (authority, member) = state.authority().zip(state.member(&own)).ok_or("the first server is not listed")?;
    let certificate = authority.certify(member, shown, rand::random(), now).map_err(|error| error.to_string())?;

    place.claim().map_err(|error| error.to_string())?;
    draft.begin()?;
    if let Some(source) = source {
        cli::file::replace(&draft.0.join(RESTORED), source.as_bytes(), 0o600)?;
    }
    if let Some(path) = token_file {
        write_token(&path, &token).map_err(|error| failed("write", &path, &error))?;
        report += &format!("The management token is in {}. It is the one secret to keep.\n", path.display());
    }
    server::import::found(&draft.0, &state, &place.node_id, &address).map_err(|error| error.to_string())?;
    place.files().write_key(&pem)?;

    let grant = Grant::new(&state, authority, member, &certificate);
    draft.files().write_stored(&Stored { grant, ..Stored::default() })?;
    Ok(report)
}

/// In place, so that an interruption leaves no second file with a secret. The next run writes it again.
fn write_token(path: &Path, token: &str) -> io::Result<()> {
    if path.exists() {
        fs::remove_file(path)?;
    }

    let mut file = platform::files::with_mode(0o600).write(true).create_new(true).open(path)?;
    file.write_all(token.as_bytes())?;
    platform::files::sync_all(&file)
}

/// Only the token of an interrupted run is replaced.
fn token_file(invocation: &Invocation<'_>, draft: &Draft, is_restore: bool) -> Result<Option<PathBuf>, String> {
    let path = match invocation.parsed.text("token-out") {
        "" if is_restore => return Ok(None),
        "" => return Err("-token-out is missing: it names the file for the management token".to_owned()),
        path => PathBuf::from(path),
    };
    let directory = path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));

    fs::metadata(directory).map_err(|error| failed("-token-out: open", directory, &error))?;
    if path.exists() && !draft.0.exists() {
        return Err(format!("{} exists, and may hold another cluster's token. Name another file", path.display()));
    }
    Ok(Some(path))
}

async fn new_authority(invocation: &Invocation<'_>, place: &Place, now: i64) -> Result<Authority, String> {
    let seconds = invocation.duration("certificate-ttl").to_std().as_secs();
    if seconds < CERTIFICATE_SECONDS_MIN {
        return Err(format!("-certificate-ttl must be at least {CERTIFICATE_SECONDS_MIN}s"));
    }
    let cluster = uuid::Uuid::new_v4().to_string();
    let datacenter = place.runtime.datacenter.clone();

    let root_key = new_key().await.map_err(|error| error.to_string())?;
    Authority::new(cluster, datacenter, root_key, new_gossip_key(), seconds.cast_signed(), now)
        .map_err(|error| error.to_string())
}

fn describe_backup(state: &State) -> String {
    let mut names: Vec<_> = state.members().filter(|it| !it.is_server).map(|member| member.name.as_str()).collect();
    names.sort_unstable();

    format!(
        "The backup's servers and invitations are dropped. Its client agents are members: {}.\nExpel again those that \
         you have expelled since the backup.\n",
        if names.is_empty() { "none".to_owned() } else { names.join(", ") }
    )
}

/// A data directory inside `identity/`. It is complete once it has a grant.
struct Draft(PathBuf);

impl Draft {
    fn files(&self) -> Files {
        Files { dir: self.0.clone() }
    }

    /// The directory itself stays: it says that the token's file is ours.
    fn begin(&self) -> Result<(), String> {
        let raft = self.0.join("raft");
        if raft.exists() {
            fs::remove_dir_all(&raft).map_err(|error| failed("remove", &raft, &error))?;
        }

        let restored = self.0.join(RESTORED);
        if restored.exists() {
            fs::remove_file(&restored).map_err(|error| failed("remove", &restored, &error))?;
        }
        platform::files::create_private_dirs(&self.0).map_err(|error| failed("mkdir", &self.0, &error))
    }

    fn move_into(&self, place: &Place) -> Result<(), String> {
        let Some(stored) = self.files().stored()? else { return Ok(()) };
        let data_dir = &place.runtime.data_dir;

        let raft = self.0.join("raft");
        if raft.exists() {
            let moved = fs::rename(&raft, data_dir.join("raft")).and_then(|()| platform::files::sync(data_dir));
            moved.map_err(|error| failed("rename", &raft, &error))?;
        }

        let restored = self.0.join(RESTORED);
        if restored.exists() {
            fs::rename(&restored, place.files().dir.join(RESTORED))
                .map_err(|error| failed("rename", &restored, &error))?;
        }
        if place.files().stored()?.is_none() {
            place.files().write_stored(&stored)?;
        }
        fs::remove_dir_all(&self.0).map_err(|error| failed("remove", &self.0, &error))
    }
}
