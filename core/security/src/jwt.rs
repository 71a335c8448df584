//! JSON Web Tokens (RFC 7519) under the rules of RFC 8725. The key decides the algorithm, and no token brings its own key.

mod keys;
mod refresh;
mod token;

use serde_json::{Map, Value};

use crate::api::ApiRole;
pub use keys::{KeyError, KeySet, is_algorithm};
pub use refresh::Refresh;
pub use token::{JWT_BYTES_MAX, Token, has_token_form};

/// Bytes of a token's subject, and of each of its roles.
pub const JWT_NAME_BYTES_MAX: usize = 256;
/// Roles in a token. A token with more is refused, because a dropped role could be one that denies.
pub const JWT_ROLES_MAX: usize = 64;

/// The demands on the tokens of one issuer.
#[derive(Debug, Clone, Copy)]
pub struct Rules<'a> {
    pub issuer: &'a str,
    /// The token has to name one of these.
    pub audiences: &'a [&'a str],
    /// The claim with the audience: `aud`, or `client_id` in the access tokens of Cognito.
    pub audience_claim: &'a str,
    /// The value that the claim `token_use` must have.
    pub token_use: Option<&'a str>,
    /// The claim with the user name, usually `sub`.
    pub user_claim: &'a str,
    pub leeway_s: u32,
    pub roles_claim: Option<&'a str>,
    pub api_role_claim: Option<&'a str>,
    /// An address without `email_verified` counts as verified.
    pub trusts_email: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Claims {
    pub subject: String,
    pub roles: Vec<String>,
    pub api_role: Option<ApiRole>,
    /// `exp` plus the leeway, in milliseconds since 1970.
    pub until_ms: u64,
    /// Fingerprint of the signing key.
    pub key: u32,
}

/// The cause of a refusal. No message quotes the token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JwtError {
    TooLarge,
    Malformed,
    Header,
    Type,
    Issuer,
    UnknownKey,
    Algorithm,
    Signature,
    Audience,
    Use,
    NoExpiry,
    Expired,
    NotYetValid,
    Subject,
    UnverifiedEmail,
    Roles,
}

impl JwtError {
    pub fn reason(self) -> &'static str {
        match self {
            Self::TooLarge => "the token is longer than JWT_BYTES_MAX",
            Self::Malformed => {
                "the token is not three parts of base64url with well-formed JSON and unique names"
            }
            Self::Header => "the token's header has jku, jwk, x5u, crit, b64, zip, enc or cty",
            Self::Type => "the token's typ is neither JWT nor at+jwt",
            Self::Issuer => "the token's iss is no security.jwt.issuer",
            Self::UnknownKey => "the node has no key for the token's kid",
            Self::Algorithm => "the token's alg is not that of its key (security.jwt.algorithm)",
            Self::Signature => "the token's signature is wrong",
            Self::Audience => {
                "the token's aud lacks security.jwt.audience (see also audience_claim)"
            }
            Self::Use => "the token's token_use is not security.jwt.token_use",
            Self::UnverifiedEmail => {
                "the token's email gives the user name or a role, and email_verified is not true; set trust_email if the provider verifies addresses without sending that claim"
            }
            Self::NoExpiry => "the token has no exp in seconds since 1970",
            Self::Expired => "the token has expired",
            Self::NotYetValid => {
                "the token's nbf is in the future; compare the clocks of node and issuer"
            }
            Self::Subject => {
                "the token's sub (or security.jwt.user_claim) is missing, too long, begins with $ or has control characters"
            }
            Self::Roles => {
                "the token's roles are no texts, or exceed JWT_ROLES_MAX or JWT_NAME_BYTES_MAX"
            }
        }
    }
}

/// The year 10000. A later `exp` is in milliseconds by mistake, and would never pass.
const END_OF_TIME_MS: u64 = 253_402_300_800_000;

impl Token<'_> {
    pub fn verify(
        &self,
        keys: &KeySet,
        rules: &Rules<'_>,
        wall_ms: u64,
    ) -> Result<Claims, JwtError> {
        let key = keys.verify(self)?;
        if self.issuer() != Some(rules.issuer) {
            return Err(JwtError::Issuer);
        }
        let named = texts(find(&self.claims, rules.audience_claim)).unwrap_or_default();
        if !named.iter().any(|audience| rules.audiences.contains(audience)) {
            return Err(JwtError::Audience);
        }
        let token_use = self.claims.get("token_use").and_then(Value::as_str);
        if rules.token_use.is_some() && token_use != rules.token_use {
            return Err(JwtError::Use);
        }
        let until_ms = self.valid_until(wall_ms, u64::from(rules.leeway_s) * 1_000)?;
        for claim in
            [Some(rules.user_claim), rules.roles_claim, rules.api_role_claim].into_iter().flatten()
        {
            check_email(&self.claims, claim, rules.trusts_email)?;
        }
        let subject = user_name(&self.claims, rules.user_claim)?;
        let roles = self.roles(rules.roles_claim)?.into_iter().map(str::to_owned).collect();
        let api_role =
            self.roles(rules.api_role_claim)?.iter().filter_map(|role| role.parse().ok()).max();
        Ok(Claims { subject: subject.to_owned(), roles, api_role, until_ms, key })
    }

    fn valid_until(&self, wall_ms: u64, leeway_ms: u64) -> Result<u64, JwtError> {
        // A date may have a fraction (RFC 7519, §2). The cast saturates.
        let ms = |date: &Value| date.as_f64().map(|seconds| (seconds * 1_000.0) as u64);
        let exp_ms = self.claims.get("exp").and_then(ms).filter(|exp_ms| *exp_ms < END_OF_TIME_MS);
        let until_ms = exp_ms.ok_or(JwtError::NoExpiry)? + leeway_ms;
        let from_ms = self.claims.get("nbf").map_or(Some(0), ms).ok_or(JwtError::Malformed)?;
        if wall_ms < from_ms.saturating_sub(leeway_ms) {
            return Err(JwtError::NotYetValid);
        }
        if wall_ms < until_ms { Ok(until_ms) } else { Err(JwtError::Expired) }
    }

    fn roles(&self, claim: Option<&str>) -> Result<Vec<&str>, JwtError> {
        let roles = claim.map_or(Ok(Vec::new()), |claim| roles_in(&self.claims, claim))?;
        let fit = roles.len() <= JWT_ROLES_MAX && roles.iter().all(|role| is_name(role));
        fit.then_some(roles).ok_or(JwtError::Roles)
    }
}

/// The user name in a claim.
pub fn user_name<'a>(claims: &'a Map<String, Value>, claim: &str) -> Result<&'a str, JwtError> {
    let name = find(claims, claim).and_then(Value::as_str);
    name.filter(|name| is_name(name) && !name.starts_with('$')).ok_or(JwtError::Subject)
}

/// The roles in a claim, which may be missing.
pub fn roles_in<'a>(claims: &'a Map<String, Value>, claim: &str) -> Result<Vec<&'a str>, JwtError> {
    let value = find(claims, claim);
    let entries = match value {
        // Only scopes are lists within one text (RFC 8693, §4.2). A role "site admin" is not the role "admin".
        Some(Value::String(words)) if matches!(claim, "scope" | "scp") => {
            return Ok(words.split_whitespace().collect());
        }
        None | Some(Value::Null) => &[],
        Some(Value::Array(all)) => &all[..],
        Some(one) => std::slice::from_ref(one),
    };
    let mut roles = Vec::new();
    for entry in entries {
        match entry {
            Value::String(role) => roles.push(role.as_str()),
            // Zitadel has an object for each role, with the organizations that have granted the role.
            Value::Object(grants) if grants.is_empty() && value == Some(entry) => {}
            Value::Object(grants) if !grants.is_empty() && grants.values().all(is_grant) => {
                roles.extend(grants.keys().map(String::as_str));
            }
            _ => return Err(JwtError::Roles),
        }
    }
    Ok(roles)
}

/// Whether a claim has e-mail addresses: `email` or `emails`, also at the end of a path or of a name as in Auth0.
pub fn is_email(claim: &str) -> bool {
    matches!(claim.rsplit(['.', '/', ':']).next(), Some("email" | "emails"))
}

/// Checks a claim that gives a name or a right. Many issuers let people enter any address as their `email`. `is_trusted`
/// decides when the issuer has sent no flag.
pub fn check_email(
    claims: &Map<String, Value>,
    claim: &str,
    is_trusted: bool,
) -> Result<(), JwtError> {
    let Some(address) = find(claims, claim).filter(|_| is_email(claim)) else { return Ok(()) };
    let is_true = |flag: &Value| {
        *flag == true
            || *flag == 1
            || flag.as_str().is_some_and(|text| text.eq_ignore_ascii_case("true"))
    };
    let of_same_address =
        || claims.get("email_verified").filter(|_| claims.get("email") == Some(address));
    let flag = find(claims, &format!("{claim}_verified")).or_else(of_same_address);
    flag.map_or(is_trusted, is_true).then_some(()).ok_or(JwtError::UnverifiedEmail)
}

fn is_grant(value: &Value) -> bool {
    value.as_object().is_some_and(|organizations| organizations.values().all(Value::is_string))
}

/// A claim by its whole name, such as `https://plant.example/roles`, or by a path, such as `realm_access.roles`. Each
/// name of a path may have dots too, as in `resource_access.plant.example.roles`.
pub fn find<'a>(claims: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    claims.get(name).or_else(|| {
        let mut dots = name.match_indices('.');
        dots.find_map(|(at, _)| find(claims.get(&name[..at])?.as_object()?, &name[at + 1..]))
    })
}

/// One text or a list of texts. `None` for other values.
fn texts(value: Option<&Value>) -> Option<Vec<&str>> {
    match value {
        None | Some(Value::Null) => Some(Vec::new()),
        Some(Value::Array(all)) => all.iter().map(Value::as_str).collect(),
        Some(one) => Some(vec![one.as_str()?]),
    }
}

fn is_name(name: &str) -> bool {
    (1..=JWT_NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control)
}

#[cfg(test)]
mod tests;
