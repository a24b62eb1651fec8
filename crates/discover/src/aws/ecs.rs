//! Amazon ECS: the private addresses of running tasks with a tag.

use serde_json::{Value, json};

use super::{Profiles, Service};
use crate::arguments::Arguments;
use crate::request::{PAGES_MAX, ProviderClient, cut_short, decode};

/// The most tasks that `DescribeTasks` accepts.
const TASKS_PER_REQUEST: usize = 100;

pub(super) async fn addresses(arguments: &Arguments, profiles: &Profiles<'_>) -> Result<Vec<String>, String> {
    let (key, value) = (arguments.needed("tag_key")?, arguments.get("tag_value"));
    let is_wanted = |task: &&Value| {
        task["desiredStatus"] == "RUNNING" && items(&task["tags"]).any(|tag| tag["key"] == key && tag["value"] == value)
    };
    let (ecs, caller) = (Service::of("ecs", arguments, profiles).await?, &profiles.caller);
    let clusters = match arguments.get("ecs_cluster") {
        "" => list(&ecs, caller, "ListClusters", json!({}), "clusterArns").await?,
        cluster => vec![cluster.into()],
    };
    let mut found = Vec::new();
    for cluster in clusters {
        let mut request = json!({ "cluster": cluster, "desiredStatus": "RUNNING" });
        if !arguments.get("ecs_family").is_empty() {
            request["family"] = arguments.get("ecs_family").into();
        }
        for tasks in list(&ecs, caller, "ListTasks", request, "taskArns").await?.chunks(TASKS_PER_REQUEST) {
            let request = json!({ "cluster": cluster, "tasks": tasks, "include": ["TAGS"] });
            let described = call(&ecs, caller, "DescribeTasks", &request).await?;
            found.extend(items(&described["tasks"]).filter(is_wanted).filter_map(address));
        }
    }
    Ok(found)
}

fn address(task: &Value) -> Option<String> {
    let mut details = items(&task["attachments"]).flat_map(|attachment| items(&attachment["details"]));
    details.find(|detail| detail["name"] == "privateIPv4Address")?["value"].as_str().map(str::to_owned)
}

/// Collects a field from all pages of a list.
async fn list(
    ecs: &Service,
    caller: &ProviderClient<'_>,
    action: &str,
    mut request: Value,
    field: &str,
) -> Result<Vec<Value>, String> {
    let mut all = Vec::new();
    for _ in 0..PAGES_MAX {
        let page = call(ecs, caller, action, &request).await?;
        all.extend(items(&page[field]).cloned());
        let Some(next) = page["nextToken"].as_str().filter(|next| !next.is_empty()) else { return Ok(all) };
        request["nextToken"] = next.into();
    }
    cut_short(all)
}

async fn call(ecs: &Service, caller: &ProviderClient<'_>, action: &str, request: &Value) -> Result<Value, String> {
    let target = format!("AmazonEC2ContainerServiceV20141113.{action}");
    let headers = [("content-type", "application/x-amz-json-1.1"), ("x-amz-target", &target)];
    decode(action, &ecs.sign(&headers, request.to_string())?.send(caller).await?)
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
