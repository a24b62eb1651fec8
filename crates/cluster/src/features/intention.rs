//! Writes of single intentions.

use std::sync::Arc;

use acl::Authorizer;
use server::wall_clock;
use state::intention::{Intention, IntentionApply, Op};
use state::{Command, Level};

use crate::route::endpoint::Endpoint;
use crate::rpc::audit::Object;
use crate::tokens::endpoint::fresh_id;
use crate::{Error, LocalServer, MethodSpec};

impl Endpoint for IntentionApply {
    const SPEC: MethodSpec = MethodSpec::once("Intention.Apply", Level::MESH)
        .with_later_fields(&[
            ([1, 9, 0], &["Op=upsert", "Intention.Permissions"]),
            ([1, 13, 0], &["Intention.SourcePeer"]),
            ([1, 16, 0], &["Intention.JWT", "Intention.Permissions.JWT", "Intention.SourceSamenessGroup"]),
            (
                [1, 20, 1],
                &["Intention.Permissions.HTTP.Header.Contains", "Intention.Permissions.HTTP.Header.IgnoreCase"],
            ),
        ])
        .timed("consul.intention.apply");
    type Part = LocalServer;
    /// The id of the intention, if it has one.
    type Answer = String;

    fn object(&self) -> Option<Object> {
        let Intention { id, source_name, destination_name, .. } = &self.intention;
        let name = if source_name.is_empty() { id.clone() } else { format!("{source_name} => {destination_name}") };
        Some(Object::new(
            if matches!(self.op, Op::Delete | Op::DeleteAll) { "delete" } else { "set" },
            "intention",
            name,
        ))
    }

    fn belongs_to_primary(&self, _server: &LocalServer, _may: &dyn Authorizer) -> bool {
        true
    }

    async fn run(self, server: &LocalServer, may: &Arc<dyn Authorizer>) -> Result<String, Error> {
        let (request, id) = self.admit(&server.state(), &**may, fresh_id(), wall_clock())?;
        server.commit(Command::Intention(request), &id, &**may).await?;
        Ok(id)
    }
}
