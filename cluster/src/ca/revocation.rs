//! The CA's revocation lists: `evicted/<name>.crl` beside its key. They set the generation of new certificates.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use outpost_security::eviction::{Eviction, EvictionError};
use outpost_security::identity::{self, IdentityKind};
use rcgen::{
    CertificateRevocationListParams, CrlDistributionPoint, CrlIssuingDistributionPoint, Issuer,
    KeyIdMethod,
};
use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::PemObject;

use super::{BACKDATED, CA_VALID, Ca, CaError, ca_params, dated, file_error, read_text, save};
use crate::tokens::Tokens;

const LISTS_FOLDER: &str = "evicted";

impl Ca {
    /// Signs a list, as PEM, that revokes every certificate issued for a node name so far. [`Ca::record`] it once it is
    /// in force.
    ///
    /// # Errors
    /// [`CaError`] for an invalid name or an unusable folder.
    pub fn sign_eviction(&self, name: &str) -> Result<String, CaError> {
        let dates = dated(CA_VALID);
        let uris = vec![identity::uri(&self.cluster, IdentityKind::Node, name)];
        let params = CertificateRevocationListParams {
            this_update: dates.not_before + BACKDATED,
            next_update: dates.not_after,
            crl_number: (u64::from(self.generation(name)?) + 1).into(),
            issuing_distribution_point: Some(CrlIssuingDistributionPoint {
                distribution_point: CrlDistributionPoint { uris },
                scope: None,
            }),
            revoked_certs: Vec::new(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        // Helm cannot give a CA the key usage for lists. Nodes check only the signature.
        let issuer = Issuer::new(ca_params(&self.cluster), self.issuer.key());
        Ok(params.signed_by(&issuer)?.pem()?)
    }

    /// Records a list of this CA, unless the folder has an equal or later one.
    ///
    /// # Errors
    /// [`CaError`] for a list of another CA or an unusable folder.
    pub fn record(&self, list_pem: &str) -> Result<(), CaError> {
        let eviction = read_list(list_pem, &self.der)?;
        // The command line and a node may share the folder.
        let folder = self.folder.join(".");
        let lock = File::open(&folder).and_then(|lock| lock.lock().map(|()| lock));
        let _lock = lock.map_err(|cause| file_error("lock", &folder, cause))?;
        if eviction.generation() > self.generation(eviction.name())? {
            // Tokens go first, so that no earlier token obtains a certificate of the new generation.
            Tokens::in_folder(&self.folder).revoke(eviction.name())?;
            let lists = self.folder.join(LISTS_FOLDER);
            fs::create_dir_all(&lists).map_err(|cause| file_error("create", &lists, cause))?;
            save(&self.list_file(eviction.name()), eviction.to_pem().as_bytes(), 0o644)?;
            sync_folder(&lists)?;
            sync_folder(&folder)?;
        }
        Ok(())
    }

    /// The generation of the next certificate for a node name.
    ///
    /// # Errors
    /// [`CaError`] for an invalid name or a damaged list.
    pub fn generation(&self, name: &str) -> Result<u32, CaError> {
        if !identity::is_node_name(name) {
            return Err(CaError::BadName(name.chars().take(200).collect(), "node"));
        }
        let path = self.list_file(name);
        if !path.try_exists().map_err(|cause| file_error("read", &path, cause))? {
            return Ok(0);
        }
        match read_list(&read_text(&path)?, &self.der) {
            Ok(eviction) => Ok(eviction.generation()),
            Err(why) => Err(CaError::NotPem { path, what: "valid list", why: why.to_string() }),
        }
    }

    fn list_file(&self, name: &str) -> PathBuf {
        self.folder.join(LISTS_FOLDER).join(format!("{name}.crl"))
    }
}

pub(crate) fn read_list(pem: &str, ca_der: &[u8]) -> Result<Eviction, EvictionError> {
    let der = CertificateRevocationListDer::from_pem_slice(pem.as_bytes());
    Eviction::decode(&der.map_err(|_| EvictionError::Malformed)?, ca_der)
}

fn sync_folder(folder: &Path) -> Result<(), CaError> {
    let synced = File::open(folder).and_then(|folder| folder.sync_all());
    synced.map_err(|cause| file_error("sync", folder, cause))
}
