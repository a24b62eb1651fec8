//! Credentials for other crates that call AWS, such as backups to S3.

use super::{Chain, Credentials, Profiles};
use crate::Variables;
use crate::request::ProviderClient;

/// How to get credentials. What is empty is taken from the usual places.
#[derive(Default)]
pub struct Access {
    pub credentials: Credentials,
    pub region: String,
    pub sts_endpoint: String,
    /// A role to assume, with the web identity or else with the other credentials.
    pub role_arn: String,
    pub role_session_name: String,
    pub web_identity_token_file: String,
}

impl Access {
    /// The region, and the credentials for it.
    pub async fn find(self, variables: Variables<'_>) -> Result<(String, Credentials), String> {
        let given = |text: String| Some(text).filter(|text| !text.is_empty());
        let profiles = Profiles::load(&ProviderClient::new(variables)).await;
        let region = given(self.region).or_else(|| profiles.region()).ok_or("AWS region not found")?;
        let chain = Chain { profiles: &profiles, region: &region, sts_endpoint: &self.sts_endpoint };
        let session = given(self.role_session_name);
        let credentials = match (given(self.role_arn), given(self.web_identity_token_file)) {
            (Some(role), Some(file)) => chain.of_web_identity(&file, &role, session.as_ref()).await?,
            (None, Some(_)) => return Err("a web identity token needs the ARN of a role".to_owned()),
            (Some(role), None) => {
                let role = [("role_arn", Some(role)), ("role_session_name", session)];
                let role = role.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect();
                chain.assume_role(&role, chain.find(self.credentials).await?).await?
            }
            (None, None) => chain.find(self.credentials).await?,
        };
        Ok((region, credentials))
    }
}
