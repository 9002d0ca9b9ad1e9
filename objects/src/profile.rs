//! Keys from the files that AWS's own tools write: `~/.aws/credentials` and `~/.aws/config`.

use std::path::PathBuf;

use conveyor_model::{Error, Result};

use crate::codes;
use crate::environment::Environment;

/// Largest file that is read.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Keys of a profile, and its region.
#[derive(Default, PartialEq, Eq)]
pub(crate) struct Profile {
    /// Id of the key.
    pub(crate) key: Option<String>,
    pub(crate) secret: Option<String>,
    /// Token of a session.
    pub(crate) token: Option<String>,
    pub(crate) region: Option<String>,
}

/// The profile that `AWS_PROFILE` names, or `default`. `None` if it has no keys.
///
/// # Errors
/// `aws-profile` if an explicitly named profile has no keys.
pub(crate) fn of(environment: &Environment) -> Result<Option<Profile>> {
    let named = environment.get("AWS_PROFILE").or_else(|| environment.get("AWS_DEFAULT_PROFILE"));
    let name = named.unwrap_or("default");
    let file = |variable: &str, usual: &str| {
        let path = environment.get(variable).map(PathBuf::from);
        path.or_else(|| environment.home().map(|home| home.join(".aws").join(usual)))
    };
    let mut found = Profile::default();
    let files = [
        (file("AWS_CONFIG_FILE", "config"), format!("profile {name}")),
        (file("AWS_SHARED_CREDENTIALS_FILE", "credentials"), name.to_owned()),
    ];
    for (path, section) in files {
        let Some(path) = path.filter(|path| path.metadata().is_ok_and(|file| file.len() <= MAX_FILE_BYTES))
        else {
            continue;
        };
        let text = std::fs::read_to_string(&path).unwrap_or_default();
        found.take(&text, &section, name);
    }
    match (&found.key, &found.secret, named) {
        (Some(_), Some(_), _) => Ok(Some(found)),
        (_, _, None) => Ok(None),
        (_, _, Some(name)) => {
            Err(Error::bad_input(codes::AWS_PROFILE, format!("the AWS profile `{name}` has no access key"))
                .help(format!(
                    "keys are read from ~/.aws/credentials; for a profile with a login or a role run \
                     `eval \"$(aws configure export-credentials --profile {name} --format env)\"` first"
                )))
        }
    }
}

impl Profile {
    /// Reads the values of one section of a file.
    fn take(&mut self, text: &str, section: &str, name: &str) {
        let mut inside = false;
        for line in text.lines() {
            if let Some(title) = line.trim().strip_prefix('[').and_then(|line| line.split(']').next()) {
                let title = title.split_whitespace().collect::<Vec<_>>().join(" ");
                // `config` calls the default profile by its name alone.
                inside = title == section || name == "default" && title == name;
                continue;
            }
            let Some((key, value)) = line.split_once('=').filter(|_| inside) else { continue };
            let value = Some(value.trim().to_owned()).filter(|value| !value.is_empty());
            match key.trim() {
                "aws_access_key_id" => self.key = value,
                "aws_secret_access_key" => self.secret = value,
                "aws_session_token" => self.token = value,
                "region" => self.region = value,
                _ => {}
            }
        }
    }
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
