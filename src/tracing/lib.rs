//! The `tracing` library, with log targets that do not depend on a module's crate.
//!
//! This crate is internal, and any release may change it. Use the crate `quorate`, whose documentation maps all crates.
//!
//! By default, the target of an event is its module path, such as `quorate_manager::session`. Users filter by the public path,
//! `quorate::session`. These macros compute that path at compile time, so it also reaches the subscriber of a program that
//! embeds Quorate.
//!
//! The other crates depend on this one under the name `tracing`. It re-exports no upstream macro, so none is used by accident:
//! add a wrapper here when you need another one.

pub use upstream::{
    Event, Instrument, Level, Metadata, Subscriber, callsite, field, level_filters, subscriber,
};

pub use upstream;

const PUBLIC_CRATE: &[u8] = b"quorate";

/// Returns the part of a module path after the crate's name.
const fn after_crate(module_path: &str) -> &[u8] {
    let mut rest = module_path.as_bytes();
    while let [first, tail @ ..] = rest
        && *first != b':'
    {
        rest = tail;
    }
    rest
}

/// Returns the length of [`public_path`].
pub const fn public_path_len(module_path: &str) -> usize {
    PUBLIC_CRATE.len() + after_crate(module_path).len()
}

/// Replaces the crate's name in a module path. The result is an array because a constant cannot allocate.
pub const fn public_path<const LEN: usize>(module_path: &str) -> [u8; LEN] {
    let mut path = [0; LEN];
    let (name, rest) = path.split_at_mut(PUBLIC_CRATE.len());
    name.copy_from_slice(PUBLIC_CRATE);
    rest.copy_from_slice(after_crate(module_path));
    path
}

/// The default log target of the calling module, as a `&'static str`.
#[macro_export]
macro_rules! target {
    () => {{
        const PATH: [u8; $crate::public_path_len(module_path!())] = $crate::public_path(module_path!());
        const TARGET: &str = match ::core::str::from_utf8(&PATH) {
            Ok(target) => target,
            Err(_) => panic!("the module path was not cut at a character boundary"),
        };
        TARGET
    }};
}

/// Calls an upstream macro, and adds the default target unless the arguments have one.
#[macro_export]
macro_rules! with_target {
    ($name:ident, target: $($arguments:tt)+) => { $crate::upstream::$name!(target: $($arguments)+) };
    ($name:ident, $($arguments:tt)+) => { $crate::upstream::$name!(target: $crate::target!(), $($arguments)+) };
}

/// Like [`upstream::error!`], with [`target!`] as the default target.
#[macro_export]
macro_rules! error {
    ($($arguments:tt)+) => { $crate::with_target!(error, $($arguments)+) };
}

/// Like [`upstream::warn!`], with [`target!`] as the default target.
#[macro_export]
macro_rules! warn {
    ($($arguments:tt)+) => { $crate::with_target!(warn, $($arguments)+) };
}

/// Like [`upstream::info!`], with [`target!`] as the default target.
#[macro_export]
macro_rules! info {
    ($($arguments:tt)+) => { $crate::with_target!(info, $($arguments)+) };
}

/// Like [`upstream::debug!`], with [`target!`] as the default target.
#[macro_export]
macro_rules! debug {
    ($($arguments:tt)+) => { $crate::with_target!(debug, $($arguments)+) };
}

/// Like [`upstream::debug_span!`], with [`target!`] as the default target.
#[macro_export]
macro_rules! debug_span {
    ($($arguments:tt)+) => { $crate::with_target!(debug_span, $($arguments)+) };
}

/// Like [`upstream::enabled!`], with [`target!`] as the default target.
#[macro_export]
macro_rules! enabled {
    ($($arguments:tt)+) => { $crate::with_target!(enabled, $($arguments)+) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_name_of_the_crate_is_replaced() {
        assert_eq!(target!(), "quorate::tests");
        assert_eq!(
            &public_path("quorate_state::state::agents"),
            b"quorate::state::agents"
        );
        assert_eq!(&public_path("quorate::node"), b"quorate::node");
        assert_eq!(&public_path("quorate_manager"), b"quorate");
    }
}
