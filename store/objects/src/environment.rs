//! The process environment that affects object store access: variables, home folder and machine type.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Environment variables and machine information. Injected, so that tests can supply their own.
#[derive(Debug, Clone, Default)]
pub struct Environment {
    variables: BTreeMap<String, String>,
    /// Where the kernel describes the machine.
    machine: Option<PathBuf>,
}

/// A cloud with an instance metadata service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cloud {
    /// Amazon Web Services.
    Aws,
    /// Google Cloud.
    Google,
    /// Microsoft Azure.
    Azure,
}

/// The asset tag of all Azure machines.
const AZURE_TAG: &str = "7783-7084-3265-9085-8269-3286-77";

impl Environment {
    /// The environment of this process.
    pub fn of_process() -> Self {
        let text = |(name, value): (std::ffi::OsString, std::ffi::OsString)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        };
        let machine = Some(PathBuf::from("/sys/class/dmi/id"));
        Self { variables: std::env::vars_os().filter_map(text).collect(), machine }
    }

    /// One with these variables, on a machine that is described in this folder.
    #[cfg(test)]
    pub(crate) fn of(variables: &[(&str, &str)], machine: Option<&Path>) -> Self {
        let variables = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Self { variables: variables.collect(), machine: machine.map(Path::to_owned) }
    }

    /// A variable that is set and not empty.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Whether a variable says `true`.
    pub(crate) fn is_true(&self, name: &str) -> bool {
        self.get(name).is_some_and(|value| value.eq_ignore_ascii_case("true") || value == "1")
    }

    /// The variables with this prefix that are not empty, under the names that object store clients use.
    pub(crate) fn of_cloud(&self, prefix: &'static str) -> impl Iterator<Item = (String, &str)> {
        let of =
            self.variables.iter().filter(move |(name, value)| name.starts_with(prefix) && !value.is_empty());
        of.map(|(name, value)| (name.to_ascii_lowercase(), value.as_str()))
    }

    pub(crate) fn home(&self) -> Option<&Path> {
        self.get("HOME").map(Path::new)
    }

    /// Whether this is an instance in that cloud, judging by kernel information alone.
    pub(crate) fn is_machine_of(&self, cloud: Cloud) -> bool {
        let Some(machine) = &self.machine else { return false };
        let says = |name: &str| std::fs::read_to_string(machine.join(name)).unwrap_or_default();
        match cloud {
            Cloud::Aws => {
                ["sys_vendor", "bios_vendor"].iter().any(|name| says(name).trim() == "Amazon EC2")
                    || says("product_version").trim().ends_with(".amazon")
            }
            Cloud::Google => says("product_name").starts_with("Google"),
            Cloud::Azure => says("chassis_asset_tag").trim() == AZURE_TAG,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_machine_is_known_by_what_its_kernel_says() {
        let says = |name: &str, value: &str, cloud| {
            let folder = tempfile::tempdir().unwrap();
            std::fs::write(folder.path().join(name), format!("{value}\n")).unwrap();
            Environment::of(&[], Some(folder.path())).is_machine_of(cloud)
        };
        assert!(says("sys_vendor", "Amazon EC2", Cloud::Aws));
        assert!(says("product_version", "4.11.amazon", Cloud::Aws));
        assert!(says("product_name", "Google Compute Engine", Cloud::Google));
        assert!(says("chassis_asset_tag", AZURE_TAG, Cloud::Azure));
        for cloud in [Cloud::Aws, Cloud::Google, Cloud::Azure] {
            assert!(!says("sys_vendor", "Dell Inc.", cloud));
            assert!(!Environment::of(&[], None).is_machine_of(cloud));
        }
    }
}
