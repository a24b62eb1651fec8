//! `operator raft`: lists the servers in the Raft configuration, removes one, transfers leadership, and decides between
//! two histories.

use go::flags::{Flag, Kind};
use go::quote;
use serde::Deserialize;

use crate::client::{CLIENT, Request, SERVER};
use crate::text::columns;
use crate::{Command, Exit, Invocation};

pub(super) const DISCARD_HISTORY: Command = Command {
    path: "operator raft discard-history",
    synopsis: "Makes a server give up its history for that of another",
    shape: "[options] -follow=IP:PORT",
    about: "Decides between two histories when `{name} doctor` reports histories_differ. Run it against\neach server \
            that shall give up its history. That server sets its files aside, and copies the\ndata of the other \
            history. If it is alone or has no leader, and does not know your token, use its\nacl.tokens.agent_recovery.",
    flags: &[&[Flag::new("follow", Kind::Text, "RPC address of a server whose history stays.")], CLIENT],
    run: Some(discard_history),
};

pub(super) const LIST_PEERS: Command = Command {
    path: "operator raft list-peers",
    synopsis: "Lists the servers and their votes",
    shape: "[options]",
    about: "Prints the servers that take part in consensus, and how far behind the leader they are.",
    flags: &[CLIENT, SERVER],
    run: Some(list_peers),
};

pub(super) const REMOVE_PEER: Command = Command {
    path: "operator raft remove-peer",
    synopsis: "Remove a server from the Raft configuration",
    shape: "[options]",
    about: "Removes a server from consensus. If it still runs, it stays out until it restarts. For a failed\nmember of the \
            cluster, use `{name} force-leave` instead.",
    flags: &[
        &[
            Flag::new("address", Kind::Text, "Address of the server to remove."),
            Flag::new("id", Kind::Text, "ID of the server to remove."),
        ],
        CLIENT,
        SERVER,
    ],
    run: Some(remove_peer),
};

pub(super) const TRANSFER_LEADER: Command = Command {
    path: "operator raft transfer-leader",
    synopsis: "Transfer leadership to another server",
    shape: "[options]",
    about: "Makes the leader hand over to another server.",
    flags: &[&[Flag::new("id", Kind::Text, "ID of the server to lead; otherwise any.")], CLIENT, SERVER],
    run: Some(transfer_leader),
};

/// The fields of a response that `list-peers` prints.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct RaftConfiguration {
    servers: Vec<RaftServer>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct RaftServer {
    #[serde(rename = "ID")]
    id: String,
    node: String,
    address: String,
    leader: bool,
    protocol_version: String,
    voter: bool,
    last_index: u64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Transferred {
    success: bool,
}

fn discard_history(invocation: &mut Invocation<'_>) -> Exit {
    const ERROR_PREFIX: &str = "Error discarding the history";
    // Flags after a stray argument are not read, and one of them may name the server.
    invocation.at_most(0)?;
    let follow = invocation.parsed.text("follow").to_owned();
    if follow.is_empty() {
        return Err(format!("{ERROR_PREFIX}: -follow must name a server whose history stays").into());
    }

    invocation.connect_with_prefix("Error initializing client")?;
    invocation.ask(Request::put("/v1/operator/raft/discard-history").with("follow", follow.clone()), ERROR_PREFIX)?;

    invocation
        .io
        .say(format_args!("The server follows the history of {follow}, and copies its data once it has a leader"));
    Ok(0)
}

fn list_peers(invocation: &mut Invocation<'_>) -> Exit {
    const ERROR_PREFIX: &str = "Error getting peers: Failed to retrieve raft configuration";
    invocation.connect_with_prefix("Error initializing client")?;
    let request = Request::get("/v1/operator/raft/configuration").with_if(invocation.stale(), "stale");
    let configuration: RaftConfiguration =
        invocation.ask(request, ERROR_PREFIX)?.json().map_err(|failure| format!("{ERROR_PREFIX}: {failure}"))?;
    let leader_index = configuration.servers.iter().rev().find(|server| server.leader).map_or(0, |one| one.last_index);
    let headers = ["Node", "ID", "Address", "State", "Voter", "RaftProtocol", "Commit Index", "Trails Leader By"];
    let mut rows = vec![headers.map(str::to_owned).to_vec()];
    rows.extend(configuration.servers.into_iter().map(|server| {
        // A follower may have stored an entry before its leader has.
        let trails = match (server.leader, leader_index.saturating_sub(server.last_index)) {
            (true, _) => "-".to_owned(),
            (false, 1) => "1 commit".to_owned(),
            (false, commits) => format!("{commits} commits"),
        };
        let state = if server.leader { "leader" } else { "follower" };
        let protocol = if server.protocol_version.is_empty() { "<=1".to_owned() } else { server.protocol_version };
        vec![
            server.node,
            server.id,
            server.address,
            state.to_owned(),
            server.voter.to_string(),
            protocol,
            server.last_index.to_string(),
            trails,
        ]
    }));
    invocation.io.say(columns(&rows));
    Ok(0)
}

fn remove_peer(invocation: &mut Invocation<'_>) -> Exit {
    const ERROR_PREFIX: &str = "Error removing peer";
    invocation.connect_with_prefix("Error initializing client")?;
    let address = invocation.parsed.text("address").to_owned();
    let id = invocation.parsed.text("id").to_owned();
    let (what, which) = match (address.is_empty(), id.is_empty()) {
        (true, true) => {
            return Err(format!("{ERROR_PREFIX}: an address or id is required for the peer to remove").into());
        }
        (false, false) => return Err(format!("{ERROR_PREFIX}: cannot give both an address and id").into()),
        (false, true) => ("address", address),
        (true, false) => ("id", id),
    };
    invocation.ask(Request::delete("/v1/operator/raft/peer").with(what, which.clone()), ERROR_PREFIX)?;
    invocation.io.say(format_args!("Removed peer with {what} {}", quote(&which)));
    Ok(0)
}

fn transfer_leader(invocation: &mut Invocation<'_>) -> Exit {
    const ERROR_PREFIX: &str = "Error transfering leadership: Failed to transfer leadership";
    invocation.connect_with_prefix("Error initializing client")?;
    let request = Request::post("/v1/operator/raft/transfer-leader")
        .with_if(invocation.stale(), "stale")
        .with_some("id", invocation.parsed.text("id"));
    // Compat: no colon between what failed and why.
    let answer = invocation.attempt(request)?.map_err(|failure| format!("{ERROR_PREFIX} {failure}"))?;
    let transferred: Transferred = answer.json().map_err(|failure| format!("{ERROR_PREFIX} {failure}"))?;
    if !transferred.success {
        return Err(ERROR_PREFIX.into());
    }
    invocation.io.say("Success");
    Ok(0)
}
