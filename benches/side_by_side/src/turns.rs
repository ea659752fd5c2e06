//! Measures the sides of a comparison in turn, and compares them within each round.

use std::time::Duration;

use anyhow::Result;
use tokio::time::sleep;

use crate::figure::Figure;

/// The pause before each turn, in which the side before it finishes its background work.
const PAUSE: Duration = Duration::from_millis(200);

/// Adds a value to each figure in each round. `measure` gets the figure's index.
///
/// Every other round has the reverse order, so that a drift in the machine's speed favours no side.
pub async fn take_turns(
    rounds: u32,
    sides: &mut [Figure],
    mut measure: impl AsyncFnMut(usize) -> Result<f64>,
) -> Result<()> {
    let mut order = Vec::from_iter(0..sides.len());
    for _ in 0..rounds {
        for &side in &order {
            sleep(PAUSE).await;
            let value = measure(side).await?;
            sides[side].values.push(value);
        }
        order.reverse();
    }
    Ok(())
}

/// Gives `figure` the ratio of the two sides in each round.
pub fn ratio(mut figure: Figure, ours: &Figure, theirs: &Figure) -> Figure {
    let rounds = ours.values.iter().zip(&theirs.values);
    figure.values.extend(rounds.map(|(ours, theirs)| ours / theirs));
    figure
}

/// Gives `figure` the difference of the two sides in each round.
pub fn difference(mut figure: Figure, ours: &Figure, theirs: &Figure) -> Figure {
    let rounds = ours.values.iter().zip(&theirs.values);
    figure.values.extend(rounds.map(|(ours, theirs)| ours - theirs));
    figure
}
