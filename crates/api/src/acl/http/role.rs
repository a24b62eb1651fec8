//! `/v1/acl/roles` and `/v1/acl/role`.

use cluster::tokens::endpoint::{RoleDelete, RoleSet};
use http::Method;
use state::acl::{Role, RoleList, RoleRead};

use super::{decoded, delete, id_below, one, refuse, run};
use crate::Api;
use crate::http::{Answer, Caller, Failure, Rendered, Reply, Request, read_options, serve_query};

pub(super) async fn list(api: &Api, req: &Request, caller: &Caller) -> Result<Reply, Failure> {
    let options = read_options(api, req)?;
    let query = RoleList { policy: req.param("policy").unwrap_or("").to_owned() };
    serve_query(api, req, caller, &options, &query, None, |roles| Ok(Rendered::json(&roles))).await
}

pub(super) fn serve<'a>(api: &'a Api, req: &'a mut Request, caller: &'a Caller) -> Answer<'a> {
    let id = match id_below(req, "/v1/acl/role/", "Missing role ID") {
        Ok(id) => id,
        Err(failure) => return refuse(failure),
    };
    match req.method {
        Method::PUT => Box::pin(write(api, req, caller, id)),
        Method::DELETE => Box::pin(async move { delete(api, caller, &RoleDelete { role_id: id }, "role").await }),
        _ => Box::pin(read(api, req, caller, RoleRead { role_id: id, ..RoleRead::default() })),
    }
}

async fn read(api: &Api, req: &Request, caller: &Caller, query: RoleRead) -> Result<Reply, Failure> {
    one(api, req, caller, &query, "role").await
}

pub(super) async fn named(api: &Api, req: &Request, caller: &Caller) -> Result<Reply, Failure> {
    let name = req.rest("/v1/acl/role/name/").to_owned();
    if name.is_empty() {
        return Err(Failure::bad_request("Missing role Name"));
    }
    read(api, req, caller, RoleRead { role_name: name, ..RoleRead::default() }).await
}

pub(super) async fn write(api: &Api, req: &mut Request, caller: &Caller, id: String) -> Result<Reply, Failure> {
    let mut role: Role = decoded(req, "Role").await?;
    if !role.id.is_empty() && role.id != id {
        return Err(Failure::bad_request("Role ID in URL and payload do not match"));
    }
    role.id = id;
    Ok(Reply::json(&run(api, caller, &RoleSet { role }).await?))
}
