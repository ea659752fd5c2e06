//! Paths and list requests that all resources share.

use serde::de::DeserializeOwned;

use super::{Answer, Client, ClientError, Page, request::send::Outgoing, types::List};

/// A name as one step of a path. Names need no escaping; what is none must not change the path.
pub(super) fn step(name: &str) -> String {
    let mut escaped = String::with_capacity(name.len());
    for byte in name.bytes() {
        if byte.is_ascii_alphanumeric() || b"-_".contains(&byte) || (byte == b'.' && name.len() > 2) {
            escaped.push(char::from(byte));
        } else {
            escaped.push_str(&format!("%{byte:02X}"));
        }
    }
    escaped
}

pub(super) fn at(base: &str, name: &str) -> String {
    format!("/api/v1/{base}/{}", step(name))
}

impl Client {
    /// A page of a list.
    pub(super) async fn page<T: DeserializeOwned>(
        &self,
        path: &str,
        page: &Page,
    ) -> Result<List<T>, ClientError> {
        self.json(page.on(Outgoing::read(format!("/api/v1/{path}"))))
            .await
    }

    /// Any `GET` of the API, as it is answered.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn get(&self, path: &str) -> Result<Answer, ClientError> {
        self.call(Outgoing::read(path)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_name_stays_one_step_of_the_path() {
        for (name, expected) in [
            ("web-1", "web-1"),
            ("a.b_c", "a.b_c"),
            ("..", "%2E%2E"),
            (".", "%2E"),
            ("a/b?c#d", "a%2Fb%3Fc%23d"),
            ("é", "%C3%A9"),
        ] {
            assert_eq!(step(name), expected);
        }
    }
}
