//! The chart of the summary: a bar for each shape and broker, with a line for the spread.
//!
//! The background is transparent, and all colours can be read on white and on black.

use crate::bench::records::catalog::{Contender, SHAPES};
use crate::bench::records::figures::{Measure, Spread};
use crate::bench::records::results::{Results, Setup};
use crate::bench::report::number;

pub const TITLE: &str = "MB/s written to one node, both brokers with their defaults";

const TEXT_COLOUR: &str = "#757c85";
/// The colours of [`Contender::DEFAULTS`].
const BAR_COLOURS: [&str; 2] = ["#2f81f7", "#d9822b"];

// Lengths in pixels.
const WIDTH: f64 = 720.0;
const TITLE_HEIGHT: f64 = 36.0;
const SHAPE_HEIGHT: f64 = 52.0;
const BAR_HEIGHT: f64 = 18.0;
const BARS_LEFT: f64 = 220.0;
const LONGEST_BAR: f64 = 410.0;

/// Returns `None` if no shape has results of both brokers.
pub fn svg(results: &Results) -> Option<String> {
    let shapes = SHAPES.iter().filter_map(|shape| {
        let of =
            |contender| results.spread(Setup::ONE_NODE, shape.name, contender, Measure::MbPerS);
        let [ours, theirs] = Contender::DEFAULTS.map(of);
        Some((shape.title, [ours?, theirs?]))
    });
    let shapes: Vec<_> = shapes.collect();
    let spreads = shapes.iter().flat_map(|(_, spreads)| spreads);
    let scale = LONGEST_BAR / spreads.map(|spread| spread.highest).reduce(f64::max)?;
    let height = TITLE_HEIGHT + SHAPE_HEIGHT * shapes.len() as f64;
    let mut lines = vec![
        format!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" font-family="sans-serif" font-size="13" fill="{TEXT_COLOUR}">"#
        ),
        format!("<title>{TITLE}</title>"),
        format!(r#"<text y="18" font-size="15" font-weight="bold">{TITLE}</text>"#),
    ];
    for (row, (title, spreads)) in shapes.iter().enumerate() {
        let top = TITLE_HEIGHT + SHAPE_HEIGHT * row as f64;
        lines.push(format!(
            r#"<text y="{}">{title}</text>"#,
            top + BAR_HEIGHT + 5.0
        ));
        for (index, spread) in spreads.iter().enumerate() {
            lines.push(bar(
                index,
                *spread,
                top + (BAR_HEIGHT + 2.0) * index as f64,
                scale,
            ));
        }
    }
    Some(lines.join("\n") + "\n</svg>\n")
}

/// The bar of the broker at `index` of [`Contender::DEFAULTS`], with its spread and its label.
fn bar(index: usize, spread: Spread, top: f64, scale: f64) -> String {
    let (name, colour) = (Contender::DEFAULTS[index].title(), BAR_COLOURS[index]);
    let (length, value) = (spread.median * scale, number(spread.median));
    let [lowest, highest] = [spread.lowest, spread.highest].map(|value| BARS_LEFT + value * scale);
    let middle = top + BAR_HEIGHT / 2.0;
    let (label_x, label_y) = (highest + 6.0, middle + 4.5);
    [
        format!(r#"<rect x="{BARS_LEFT}" y="{top}" width="{length:.1}" height="{BAR_HEIGHT}" fill="{colour}"/>"#),
        format!(r#"<path d="M{lowest:.1} {middle}H{highest:.1}" stroke="{TEXT_COLOUR}" stroke-width="2"/>"#),
        format!(r#"<text x="{label_x:.1}" y="{label_y}">{name} {value}</text>"#),
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_in_proportion_and_need_both_brokers() {
        let ours = Results::default().with("6x6", Contender::Dlog, Measure::MbPerS, &[100.0]);
        assert_eq!(svg(&ours), None);
        let both = ours.with(
            "6x6",
            Contender::Kafka,
            Measure::MbPerS,
            &[150.0, 200.0, 400.0],
        );
        let chart = svg(&both).unwrap();
        let bars: Vec<_> = chart
            .lines()
            .filter(|line| line.starts_with("<rect"))
            .collect();
        assert_eq!(bars.len(), 2);
        assert!(
            bars[0].contains(r#"width="102.5""#) && bars[0].contains("dlog 100"),
            "{chart}"
        );
        assert!(
            bars[1].contains(r#"width="205.0""#) && bars[1].contains("Kafka 200"),
            "{chart}"
        );
    }
}
