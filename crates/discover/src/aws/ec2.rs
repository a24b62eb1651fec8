//! Amazon EC2: running instances with a tag.

use roxmltree::{Document, Node};

use super::{Profiles, Service};
use crate::arguments::Arguments;
use crate::request::{PAGES_MAX, cut_short, encoded};

pub(super) async fn addresses(arguments: &Arguments, profiles: &Profiles<'_>) -> Result<Vec<String>, String> {
    let (key, value) = (arguments.needed("tag_key")?, arguments.get("tag_value"));
    let kind = arguments.get_or("addr_type", "private_v4");
    if !["private_v4", "public_v4", "public_v6"].contains(&kind) {
        tracing::warn!(target: "agent", addr_type = kind, "Cloud auto-join does not know this addr_type and uses private_v4");
    }
    let ec2 = Service::of("ec2", arguments, profiles).await?;
    let question = format!(
        "Action=DescribeInstances&Version=2016-11-15&Filter.1.Name={}&Filter.1.Value.1={}\
         &Filter.2.Name=instance-state-name&Filter.2.Value.1=running&MaxResults=1000",
        encoded(&format!("tag:{key}")),
        encoded(value)
    );
    let (mut found, mut page) = (Vec::new(), String::new());
    for _ in 0..PAGES_MAX {
        let answer = ec2.sign(&[], format!("{question}{page}"))?.send(&profiles.caller).await?;
        let answer = String::from_utf8(answer).map_err(|_| "the response is not UTF-8")?;
        let answer = Document::parse(&answer).map_err(|error| format!("unexpected answer: {error}"))?;
        found.extend(of_instances(&answer, kind));
        let next = answer.root_element().children().find(|child| child.has_tag_name("nextToken"));
        match next.and_then(|next| next.text()) {
            Some(next) => page = format!("&NextToken={}", encoded(next)),
            None => return Ok(found),
        }
    }
    cut_short(found)
}

/// The addresses of one kind in a page of instances.
fn of_instances(answer: &Document<'_>, kind: &str) -> Vec<String> {
    let named = |name: &'static str| move |node: &Node<'_, '_>| node.tag_name().name() == name;
    let instances = answer.descendants().filter(named("instancesSet")).flat_map(|set| set.children());
    let field = |instance: Node<'_, '_>, name| {
        instance.children().find(named(name)).and_then(|field| field.text()).map(str::to_owned)
    };
    match kind {
        "public_v6" => {
            let addresses = instances.flat_map(|instance| instance.descendants()).filter(named("ipv6Address"));
            addresses.filter_map(|address| address.text()).map(str::to_owned).collect()
        }
        "public_v4" => instances.filter_map(|instance| field(instance, "ipAddress")).collect(),
        _ => instances.filter_map(|instance| field(instance, "privateIpAddress")).collect(),
    }
}
