//! Links to the dashboard.

use conveyor_model::Result;
use hyper::Method;

use super::{Client, Typed};
use crate::codes;
use crate::session::SignInCode;

impl Client {
    /// A link to the dashboard of the first router that responds. If the router requires tokens, the link signs one
    /// browser in with this client's.
    ///
    /// # Errors
    /// As [`Client::send`].
    pub async fn dashboard_link(&self) -> Result<String> {
        let fragment = match self.send(Method::POST, "/v1/session/codes", None, None).await {
            Ok(reply) => format!("#/sign-in/{}", Typed::<SignInCode>::parse(reply.body)?.code),
            Err(error) if error.code() == codes::NO_SIGN_IN => String::new(),
            Err(error) => return Err(error),
        };
        let mut chosen = &self.endpoints[0];
        for endpoint in &self.endpoints {
            if self.is_ready(endpoint).await.is_some() {
                chosen = endpoint;
                break;
            }
        }
        let scheme = if self.dialer.is_tls() { "https" } else { "http" };
        Ok(format!("{scheme}://{chosen}/{fragment}"))
    }
}
