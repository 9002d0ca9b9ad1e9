//! Keys from the files that AWS's own tools write: `~/.aws/credentials` and `~/.aws/config`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use conveyor_model::{Error, Result};

use crate::aws::Role;
use crate::codes;
use crate::environment::Environment;

/// Largest file that is read.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Most roles that are assumed one after the other.
const MAX_ROLES: usize = 8;

/// Settings of logins that only AWS's own tools perform.
const UNSUPPORTED: [&str; 4] = ["sso_session", "sso_start_url", "credential_process", "login_session"];

/// Keys of a profile, and its region.
#[derive(Default)]
pub(crate) struct Profile {
    /// Id of the key.
    pub(crate) key: Option<String>,
    pub(crate) secret: Option<String>,
    /// Token of a session.
    pub(crate) token: Option<String>,
    pub(crate) region: Option<String>,
    /// A token file and its role, instead of keys.
    pub(crate) web_identity: Option<(String, String)>,
    /// Roles to assume in this order. Without keys, the first is assumed by the container or the machine.
    pub(crate) roles: Vec<Role>,
}

/// The profile that `AWS_PROFILE` names, or `default`. `None` if the latter says nothing about credentials.
/// Fails with `aws-profile` if its credentials are missing or of an unsupported kind, so that no other identity is used instead.
pub(crate) fn of(environment: &Environment) -> Result<Option<Profile>> {
    let named = environment.get("AWS_PROFILE").or_else(|| environment.get("AWS_DEFAULT_PROFILE"));
    let first = named.unwrap_or("default");
    let (mut name, mut values) = (first.to_owned(), read(environment, first));
    let mut found = Profile { region: values.remove("region"), ..Profile::default() };
    let is_meant =
        named.is_some() || UNSUPPORTED.iter().chain(&["role_arn"]).any(|key| values.contains_key(*key));
    while found.roles.len() < MAX_ROLES {
        let has_keys =
            values.contains_key("aws_access_key_id") && values.contains_key("aws_secret_access_key");
        // Keys that are stored next to a role with a second factor are those of its session.
        let source = values.remove("source_profile").filter(|_| !values.contains_key("mfa_serial"));
        let arn =
            values.remove("role_arn").filter(|_| !has_keys || found.roles.is_empty() && source.is_some());
        let Some(arn) = arn else {
            if !has_keys {
                break;
            }
            [found.key, found.secret, found.token] =
                ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"]
                    .map(|key| values.remove(key));
            return Ok(Some(found));
        };
        if let Some(file) = values.remove("web_identity_token_file") {
            return Ok(Some(Profile { web_identity: Some((file, arn)), ..found }));
        }
        let [session, external_id] = ["role_session_name", "external_id"].map(|key| values.remove(key));
        found.roles.insert(0, Role { arn, session, external_id });
        if values.get("credential_source").is_some_and(|source| source != "Environment") {
            return Ok(Some(found));
        }
        let Some(source) = source else { break };
        (values, name) = (read(environment, &source), source);
    }
    if !is_meant {
        return Ok(None);
    }
    Err(Error::bad_input(codes::AWS_PROFILE, format!("the AWS profile `{name}` has no access key")).help(
        format!(
            "keys are read from ~/.aws/credentials; for a profile with a login run \
         `eval \"$(aws configure export-credentials --profile {first} --format env)\"` first. \
         `AWS_CONFIG_FILE=/dev/null` ignores the default profile"
        ),
    ))
}

/// The values of a profile in both files.
fn read(environment: &Environment, name: &str) -> BTreeMap<String, String> {
    let file = |variable: &str, usual: &str| {
        let path = environment.get(variable).map(PathBuf::from);
        let path = path.or_else(|| environment.home().map(|home| home.join(".aws").join(usual)));
        let path = path.filter(|path| path.metadata().is_ok_and(|file| file.len() <= MAX_FILE_BYTES));
        path.and_then(|path| std::fs::read_to_string(path).ok()).unwrap_or_default()
    };
    let files = [
        (file("AWS_CONFIG_FILE", "config"), format!("profile {name}")),
        (file("AWS_SHARED_CREDENTIALS_FILE", "credentials"), name.to_owned()),
    ];
    let mut values = BTreeMap::new();
    for (text, section) in files {
        let mut inside = false;
        for line in text.lines() {
            if let Some(title) = line.trim().strip_prefix('[').and_then(|line| line.split(']').next()) {
                let title = title.split_whitespace().collect::<Vec<_>>().join(" ");
                // `config` calls the default profile by its name alone.
                inside = title == section || name == "default" && title == name;
            } else if let Some((key, value)) = line.split_once('=').filter(|_| inside) {
                values.insert(key.trim().to_owned(), value.trim().to_owned());
            }
        }
    }
    values.retain(|_, value| !value.is_empty());
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_has_its_keys_in_one_file_and_its_region_in_the_other() {
        let home = tempfile::tempdir().unwrap();
        let folder = home.path().join(".aws");
        std::fs::create_dir(&folder).unwrap();
        let keys = "[default]\naws_access_key_id = K1\naws_secret_access_key=S=1\n\n[ work ]\naws_access_key_id=K2\n\
                    aws_secret_access_key = S2\naws_session_token = T2\n";
        std::fs::write(folder.join("credentials"), keys).unwrap();
        let config = "[default]\nregion = eu-north-1\n[profile work]\nregion = eu-west-1\n[profile login]\nsso_session = x\n";
        std::fs::write(folder.join("config"), config).unwrap();
        let home = home.path().to_str().unwrap();
        let of = |name: Option<&'static str>| {
            let profile = name.map(|name| ("AWS_PROFILE", name));
            of(&Environment::of(&[("HOME", home)].into_iter().chain(profile).collect::<Vec<_>>(), None))
        };
        let told = |profile: Profile| [profile.key, profile.secret, profile.token, profile.region];
        let some = |texts: [&str; 4]| texts.map(|text| Some(text.to_owned()).filter(|text| !text.is_empty()));
        assert_eq!(told(of(None).unwrap().unwrap()), some(["K1", "S=1", "", "eu-north-1"]));
        assert_eq!(told(of(Some("work")).unwrap().unwrap()), some(["K2", "S2", "T2", "eu-west-1"]));
        let error = of(Some("login")).err().unwrap();
        assert!(error.to_string().contains("`login`") && error.to_string().contains("export-credentials"));
        assert!(super::of(&Environment::of(&[("HOME", "/nowhere")], None)).unwrap().is_none());
    }
}
