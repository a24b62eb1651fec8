//! The services and checks of the configuration files.

use state::Error;
use state::timeline::Cause;

use super::draft::{Draft, Touch};
use crate::Source;
use crate::check::definition::CheckDefinition;
use crate::service::ServiceDefinition;

impl Draft {
    /// Registers these definitions, and removes those that the files no longer have.
    pub(super) fn reload(&mut self, services: &[ServiceDefinition], checks: &[CheckDefinition]) -> Result<(), Error> {
        for definition in services {
            self.register_service(definition, &definition.token, Source::Config, false)
                .map_err(|error| Error::failed(format!("Failed to register service {:?}: {error}", definition.name)))?;
        }
        for definition in checks {
            self.register_check(definition, &definition.token, Source::Config).map_err(|error| {
                Error::failed(format!("Failed to register check '{}': {error}", definition.check.name))
            })?;
        }
        let is_gone = |touch: Option<&Touch>| touch.is_none_or(|touch| *touch == Touch::Updated);
        let checks = self.local.checks().filter(|own| own.source == Source::Config).map(|own| &own.check.check_id);
        let checks: Vec<_> = checks.filter(|id| is_gone(self.checks.get(*id))).cloned().collect();
        let services = self.local.services().filter(|own| own.source == Source::Config).map(|own| &own.written.id);
        let services: Vec<_> = services.filter(|id| is_gone(self.services.get(*id))).cloned().collect();
        checks.iter().for_each(|id| self.remove_check(id));
        self.removal_cause = Cause::Reload;
        services.iter().for_each(|id| self.deregister_service(id));
        self.finish_startup();
        Ok(())
    }
}
