//! Signatures of requests to AWS (Signature Version 4).

use std::collections::BTreeMap;
use std::time::SystemTime;

use aws_lc_rs::{digest, hmac};
use wire::time::GoTime;

/// The AWS credentials that sign a request.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Credentials {
    pub access_key_id: String,
    pub secret_access_key: String,
    pub session_token: String,
}

/// A POST request.
pub(super) struct Signed<'a> {
    pub host: &'a str,
    pub path: &'a str,
    /// More headers to sign. The content type is that of a form unless it is among them.
    pub headers: &'a [(&'a str, &'a str)],
    pub body: &'a str,
    pub region: &'a str,
    pub service: &'a str,
}

const CONTENT_TYPE: &str = "application/x-www-form-urlencoded; charset=utf-8";

impl Signed<'_> {
    /// All headers of the signed request except `Host`, with names in lower case.
    pub(super) fn headers(&self, credentials: &Credentials, now: SystemTime) -> BTreeMap<String, String> {
        let time = timestamp(now);
        let day = &time[..8];
        let mut headers = vec![("content-type", CONTENT_TYPE), ("host", self.host), ("x-amz-date", time.as_str())];
        if !credentials.session_token.is_empty() {
            headers.push(("x-amz-security-token", &credentials.session_token));
        }
        let headers =
            headers.iter().chain(self.headers).map(|(name, value)| (name.to_lowercase(), (*value).to_owned()));
        let mut headers: BTreeMap<String, String> = headers.collect();
        let single_spaced = |value: &str| value.split_ascii_whitespace().collect::<Vec<_>>().join(" ");
        let listed: String = headers.iter().map(|(name, value)| format!("{name}:{}\n", single_spaced(value))).collect();
        let names: Vec<&str> = headers.keys().map(String::as_str).collect();
        let names = names.join(";");
        let request = format!("POST\n{}\n\n{listed}\n{names}\n{}", self.path, sha256(self.body));
        let scope = format!("{day}/{}/{}/aws4_request", self.region, self.service);
        let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", sha256(&request));
        let mut key = format!("AWS4{}", credentials.secret_access_key).into_bytes();
        for part in [day, self.region, self.service, "aws4_request"] {
            key = sign(&key, part);
        }
        let signature = hex::encode(sign(&key, &text));
        let id = &credentials.access_key_id;
        let authorization =
            format!("AWS4-HMAC-SHA256 Credential={id}/{scope}, SignedHeaders={names}, Signature={signature}");
        headers.insert("authorization".to_owned(), authorization);
        headers.remove("host");
        headers
    }
}

fn sign(key: &[u8], text: &str) -> Vec<u8> {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), text.as_bytes()).as_ref().to_vec()
}

fn sha256(text: &str) -> String {
    hex::encode(digest::digest(&digest::SHA256, text.as_bytes()))
}

/// `20150830T123600Z`.
fn timestamp(now: SystemTime) -> String {
    let seconds = now.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_secs());
    GoTime::from_unix(i64::try_from(seconds).unwrap_or(i64::MAX), 0).to_string().replace(['-', ':'], "")
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use super::{Credentials, Signed, timestamp};

    #[test]
    fn times_are_in_the_basic_form() {
        for (seconds, text) in [
            (0, "19700101T000000Z"),
            (1_440_938_160, "20150830T123600Z"),
            (1_709_164_800, "20240229T000000Z"),
            (4_102_444_799, "20991231T235959Z"),
        ] {
            assert_eq!(timestamp(SystemTime::UNIX_EPOCH + Duration::from_secs(seconds)), text);
        }
    }

    /// The signatures are those of botocore 1.42.
    #[test]
    fn known_requests_have_the_known_signatures() {
        let signed = Signed {
            host: "example.amazonaws.com",
            path: "/",
            headers: &[],
            body: "Param1=value1",
            region: "us-east-1",
            service: "service",
        };
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1_440_938_160);
        for (session_token, names, signature) in [
            ("", "x-amz-date", "2f3b42f35f135abf9c562afcbbc44fc03df96dcfd4332ecebad8b39a7d4b6125"),
            (
                "a token",
                "x-amz-date;x-amz-security-token",
                "051ddcf31ed030756175b306af88956a41b487fb50d6dda17b68cca39970c7c6",
            ),
        ] {
            let credentials = Credentials {
                access_key_id: "AKIDEXAMPLE".to_owned(),
                secret_access_key: "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY".to_owned(),
                session_token: session_token.to_owned(),
            };
            let expected = format!(
                "AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/20150830/us-east-1/service/aws4_request, \
                 SignedHeaders=content-type;host;{names}, Signature={signature}"
            );
            assert_eq!(signed.headers(&credentials, now)["authorization"], expected);
        }
    }
}
