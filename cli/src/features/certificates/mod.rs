//! TLS certificates.

pub(crate) mod findings;
pub(crate) mod json;
pub(crate) mod section;
pub(crate) mod text;
pub(crate) mod view;

use stead_deploy::servers::CONFIG_DIR;
use stead_proto::features::certificates::spec::CertificateSpec;
use stead_proto::id::Name;

/// Where a server that `stead deploy` has set up keeps the files of a certificate.
pub(crate) fn directory_of(name: &Name, spec: &CertificateSpec) -> String {
    spec.directory.clone().unwrap_or_else(|| format!("{CONFIG_DIR}/certificates/{name}"))
}
