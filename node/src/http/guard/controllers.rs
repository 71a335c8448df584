//! The credentials of hawkBit's device API: a device's key, the gateway token, or a client certificate.

use std::net::IpAddr;
use std::sync::Arc;

use actix_web::HttpRequest;
use outpost_actors::ports::{
    Admission, Certificate, Credentials, Identity, Origin, Proof, Standing,
};
use outpost_security::api::Rights;
use outpost_update_protocols::hawkbit::controller_in;

use super::credentials::{authorization, origin};
use super::{Caller, Guard, address, site};
use crate::config::Config;
use crate::features::firmware::hawkbit::GATEWAY_TOKEN_KEY;
use crate::http::error::ApiError;

const NEEDED: &str = "this needs the header `Authorization: TargetToken <key>` with the key from `outpost device add`, a GatewayToken or a client certificate";

impl Guard {
    /// The handler compares the caller with the device in the path.
    pub(super) async fn identify_controller(
        &self,
        request: &HttpRequest,
        config: &Config,
    ) -> Result<Caller, ApiError> {
        let from = address(request.head());
        let name = controller_in(request.match_info().as_str()).unwrap_or_default();
        let refuse = |reason| self.refuse_login(from, &name, reason);
        if let Some(key) = authorization(request.head(), "TargetToken") {
            let reason = "the TargetToken is not the key of an enabled device with this name";
            return self.by_device_key(&name, key, from).ok_or_else(|| refuse(reason));
        }
        if let Some(token) = authorization(request.head(), "GatewayToken") {
            let file = config.hawkbit.gateway_token_file.as_ref();
            let file = file.ok_or_else(|| refuse("hawkbit.gateway_token_file is not set"))?;
            if !self.gateway_token.lock().matches(GATEWAY_TOKEN_KEY, file, token) {
                return Err(refuse("the GatewayToken is wrong"));
            }
            let vouched =
                Certificate { user: Some(name.as_str().into()), ..Certificate::default() };
            return self.by_proven_name(Arc::new(vouched), "gateway_token", from);
        }
        if let Some(certificate) = request.conn_data::<Arc<Certificate>>() {
            site::check_same_origin(request.head(), &config.listen.http)?;
            return self.by_proven_name(Arc::clone(certificate), "certificate", from);
        }
        let caller = self.identify(request.head(), config, false).await?;
        if caller.rights == Rights::Anonymous { Err(refuse(NEEDED)) } else { Ok(caller) }
    }

    /// The gate decides as for a CONNECT with a certificate. So a disabled, expired or removed device is refused.
    fn by_proven_name(
        &self,
        certificate: Arc<Certificate>,
        how: &'static str,
        from: IpAddr,
    ) -> Result<Caller, ApiError> {
        let origin = Origin { certificate: Some(certificate), ..origin(from) };
        let (name, gate) = (origin.certified_user().unwrap_or_default(), &self.node.gate);
        let bound = self.node.devices.get(name).and_then(|device| device.client_id);
        let client_id = bound.as_deref().unwrap_or(name);
        let (user, roles) =
            match gate.admit(&origin, client_id, &Credentials { username: None, password: None }) {
                Admission::Admit(admitted) => (admitted.user, admitted.roles),
                Admission::Refused(reason) => return Err(self.refuse_login(from, name, reason)),
                _ => return Err(self.refuse_login(from, name, "no device may have this name")),
            };
        let identity = Identity { client_id: client_id.into(), user, roles };
        match gate.standing(&origin, &identity, Proof::None) {
            Standing::Revoked(reason) => Err(self.refuse_login(from, name, reason)),
            _ => Ok(Caller::device(identity, how, from)),
        }
    }
}
