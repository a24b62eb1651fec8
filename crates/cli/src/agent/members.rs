//! `members`: lists the members of the gossip pool.

use std::collections::BTreeMap;
use std::net::IpAddr;

use go::flags::{Flag, Kind};
use regex::Regex;
use serde::{Deserialize, Serialize};

use crate::client::{CLIENT, PARTITION, Request};
use crate::text::{columns, regex_refusal};
use crate::{Command, Exit, FORMAT, Invocation};

const ALL_SEGMENTS: &str = "_all";

const FLAGS: &[Flag] = &[
    Flag::new("detailed", Kind::Bool, "Print all tags of each member."),
    Flag::new("wan", Kind::Bool, "Print the servers of all datacenters that the agent, a server, knows."),
    Flag::new("status", Kind::Text, "Print only members whose status matches this regular expression.").or(".*"),
    Flag::new("segment", Kind::Text, "(Enterprise) Print only members of this segment.").or(ALL_SEGMENTS),
    Flag::new("filter", Kind::Text, "Filter expression for the query."),
];

pub(super) const MEMBERS: Command = Command {
    path: "members",
    synopsis: "Lists the members of a cluster",
    shape: "[options]",
    about: "Prints the members that the agent knows through gossip.",
    flags: &[FLAGS, FORMAT, CLIENT, PARTITION],
    run: Some(run),
};

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Member {
    name: String,
    addr: String,
    port: u16,
    tags: BTreeMap<String, String>,
    status: i64,
}

/// What `-format=json` prints of a member.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Listed<'a> {
    name: &'a str,
    addr: &'a str,
    port: u16,
    status: &'a str,
    r#type: &'a str,
    tags: &'a BTreeMap<String, String>,
}

impl Member {
    fn tag(&self, name: &str) -> &str {
        self.tags.get(name).map_or("", String::as_str)
    }

    fn status(&self) -> &'static str {
        match self.status {
            1 => "alive",
            2 => "leaving",
            3 => "left",
            4 => "failed",
            _ => "none",
        }
    }

    fn address(&self) -> String {
        match self.addr.parse::<IpAddr>() {
            Ok(IpAddr::V6(ip)) => format!("[{ip}]:{}", self.port),
            Ok(IpAddr::V4(ip)) => format!("{ip}:{}", self.port),
            Err(_) => format!(":{}", self.port),
        }
    }

    /// Fills in partition and segment, which the community edition does not report.
    fn complete(&mut self, segment: &str) {
        if self.tag("ap").is_empty() {
            self.tags.insert("ap".to_owned(), "default".to_owned());
        }
        let shown = if self.tag("ap") != "default" {
            ""
        } else if segment == ALL_SEGMENTS && self.tag("role") == "consul" {
            "<all>"
        } else if self.tag("segment").is_empty() {
            "<default>"
        } else {
            return;
        };
        self.tags.insert("segment".to_owned(), shown.to_owned());
    }

    /// Servers first, then the default partition, then by segment, partition and name.
    fn rank(&self) -> (bool, bool, &str, &str, &str) {
        let partition = self.tag("ap");
        (self.tag("role") != "consul", partition != "default", self.tag("segment"), partition, &self.name)
    }

    fn kind(&self) -> &'static str {
        match self.tag("role") {
            "node" => "client",
            "consul" => "server",
            _ => "unknown",
        }
    }

    fn listed(&self) -> Listed<'_> {
        let Member { name, addr, port, tags, .. } = self;
        Listed { name, addr, port: *port, status: self.status(), r#type: self.kind(), tags }
    }

    fn row(&self) -> Vec<String> {
        let kind = self.kind();
        let mut row = vec![self.name.clone(), self.address(), self.status().to_owned(), kind.to_owned()];
        if kind == "unknown" {
            row.extend(std::iter::repeat_n(String::new(), 5));
            return row;
        }
        let build = self.tag("build");
        let build = if build.is_empty() { "< 0.3" } else { build.split(':').next().unwrap_or_default() };
        row.extend([build, self.tag("vsn"), self.tag("dc"), self.tag("ap"), self.tag("segment")].map(str::to_owned));
        row
    }

    fn detailed_row(&self) -> Vec<String> {
        let tags: Vec<String> = self.tags.iter().map(|(name, value)| format!("{name}={value}")).collect();
        vec![self.name.clone(), self.address(), self.status().to_owned(), tags.join(",")]
    }
}

fn run(invocation: &mut Invocation<'_>) -> Exit {
    let is_json = invocation.wants_json()?;
    let status = invocation.parsed.text("status").to_owned();
    let status = Regex::new(&status)
        .map_err(|error| format!("Failed to compile status regexp: {}", regex_refusal(&error, &status)))?;
    let segment = invocation.parsed.text("segment").to_owned();
    let mut request = Request::get("/v1/agent/members").with("segment", segment.clone());
    if invocation.parsed.bool("wan") {
        request = request.with("wan", "1");
    }
    const ERROR_PREFIX: &str = "Error retrieving members";
    let answer = invocation.ask(request.with_some("filter", invocation.parsed.text("filter")), ERROR_PREFIX)?;
    let mut members: Vec<Member> = answer.json().map_err(|failure| format!("{ERROR_PREFIX}: {failure}"))?;
    members.retain(|member| status.is_match(member.status()));
    for member in &mut members {
        member.complete(&segment);
    }
    members.sort_by(|one, other| one.rank().cmp(&other.rank()));
    if is_json {
        invocation.say_json(&members.iter().map(Member::listed).collect::<Vec<_>>())?;
    }
    if members.is_empty() {
        return Ok(2);
    }
    if is_json {
        return Ok(0);
    }
    let detailed = invocation.parsed.bool("detailed");
    let headers: &[&str] = if detailed {
        &["Node", "Address", "Status", "Tags"]
    } else {
        &["Node", "Address", "Status", "Type", "Build", "Protocol", "DC", "Partition", "Segment"]
    };
    let mut rows: Vec<Vec<String>> = vec![headers.iter().map(|header| (*header).to_owned()).collect()];
    rows.extend(members.iter().map(|member| if detailed { member.detailed_row() } else { member.row() }));
    invocation.io.say(columns(&rows));
    Ok(0)
}
