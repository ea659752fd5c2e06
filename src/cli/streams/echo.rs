//! The way to a container, as it was measured, for people.

use std::time::Duration;

use crate::{client::types::EchoView, output::bytes};

/// What came of an echo.
pub(crate) fn echoed(view: &EchoView) -> String {
    let [opened, took] = [view.opened_micros, view.took_micros].map(Duration::from_micros);
    // A time below a microsecond is none.
    let rate = (u128::from(view.bytes) * 1_000_000 / u128::from(view.took_micros.max(1))) as u64;
    format!(
        "sent {} to container {} and back in {took:.1?} ({}/s each way); opening the stream took {opened:.1?}",
        bytes(view.bytes),
        view.name,
        bytes(rate)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_echo_is_told_with_its_rate() {
        let view = EchoView {
            container: crate::model::ContainerId(1),
            name: "box-1".parse().unwrap(),
            bytes: 1 << 20,
            opened_micros: 2_500,
            took_micros: 500_000,
        };
        assert_eq!(
            echoed(&view),
            "sent 1.0 MiB to container box-1 and back in 500.0ms (2.0 MiB/s each way); opening the stream took 2.5ms"
        );
    }
}
