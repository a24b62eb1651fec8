//! The URLs of AWS's services.

use super::profile::Profiles;

/// By the beginning of a region's name: the domain of its services, and the one that also has IPv6.
const PARTITIONS: [(&str, &str, &str); 6] = [
    ("cn-", "amazonaws.com.cn", "api.amazonwebservices.com.cn"),
    ("eusc-", "amazonaws.eu", "api.amazonwebservices.eu"),
    ("us-iso-", "c2s.ic.gov", "c2s.ic.gov"),
    ("us-isob-", "sc2s.sgov.gov", "sc2s.sgov.gov"),
    ("us-isof-", "csp.hci.ic.gov", "csp.hci.ic.gov"),
    ("eu-isoe-", "cloud.adc-e.uk", "cloud.adc-e.uk"),
];

/// The first of: `given`, the endpoint in the environment or the profile, the one at AWS.
pub(super) fn of(service: &str, region: &str, given: &str, profiles: &Profiles<'_>) -> String {
    let configured = || {
        let own = profiles.caller.variable(&format!("AWS_ENDPOINT_URL_{}", service.to_uppercase()));
        own.or_else(|| profiles.setting("endpoint_url")).filter(|_| !profiles.is_on("ignore_configured_endpoint_urls"))
    };
    written(given).or_else(|| written(&configured()?)).unwrap_or_else(|| {
        at_aws(service, region, profiles.is_on("use_fips_endpoint"), profiles.is_on("use_dualstack_endpoint"))
    })
}

/// An endpoint as a URL. `None` if it is empty.
pub(super) fn written(endpoint: &str) -> Option<String> {
    match endpoint.trim_end_matches('/') {
        "" => None,
        url if url.contains("://") => Some(format!("{url}/")),
        host => Some(format!("https://{host}/")),
    }
}

pub(super) fn at_aws(service: &str, region: &str, is_fips: bool, is_dual_stack: bool) -> String {
    let partition = PARTITIONS.into_iter().find(|(start, ..)| region.starts_with(start));
    let (_, plain, dual_stack) = partition.unwrap_or(("", "amazonaws.com", "api.aws"));
    // In GovCloud, the usual endpoints of these two already comply with FIPS.
    let complies = region.starts_with("us-gov-") && ["ec2", "sts"].contains(&service) && !is_dual_stack;
    let fips = if is_fips && !complies { "-fips" } else { "" };
    let host = if service == "sso" { "portal.sso" } else { service };
    format!("https://{host}{fips}.{region}.{}/", if is_dual_stack { dual_stack } else { plain })
}

#[cfg(test)]
mod tests {
    use super::{Profiles, of};
    use crate::request::ProviderClient;

    #[tokio::test]
    async fn the_environment_chooses_the_endpoint() {
        let both = "AWS_ENDPOINT_URL=http://all AWS_ENDPOINT_URL_EC2=own";
        for (region, given, variables, url) in [
            ("eu-west-1", "", "", "https://ec2.eu-west-1.amazonaws.com/"),
            ("cn-north-1", "", "", "https://ec2.cn-north-1.amazonaws.com.cn/"),
            ("us-iso-east-1", "", "", "https://ec2.us-iso-east-1.c2s.ic.gov/"),
            ("us-east-1", "", "AWS_USE_FIPS_ENDPOINT=true", "https://ec2-fips.us-east-1.amazonaws.com/"),
            ("us-gov-west-1", "", "AWS_USE_FIPS_ENDPOINT=true", "https://ec2.us-gov-west-1.amazonaws.com/"),
            ("us-east-1", "", "AWS_USE_DUALSTACK_ENDPOINT=TRUE", "https://ec2.us-east-1.api.aws/"),
            ("r", "", "AWS_ENDPOINT_URL=http://all", "http://all/"),
            ("r", "", both, "https://own/"),
            ("r", "given", both, "https://given/"),
            ("r", "", "AWS_ENDPOINT_URL=x AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=true", "https://ec2.r.amazonaws.com/"),
        ] {
            let variable = |name: &str| {
                variables.split(' ').find_map(|pair| Some(pair.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
            };
            assert_eq!(of("ec2", region, given, &Profiles::load(&ProviderClient::new(&variable)).await), url);
        }
    }
}
