//! Converts a screen to an SVG picture. It has its own background, so it is readable on any page. Texts are as wide as their
//! cells in any font, and bars are shapes.

use std::fmt::Write as _;

use ratatui::buffer::Buffer;
use ratatui::style::{Color, Modifier, Style};

const CELL_WIDTH: u16 = 9;
const CELL_HEIGHT: u16 = 20;
const FONT_SIZE: u16 = 15;
/// From the top of a cell to the line that letters stand on.
const BASELINE: u16 = 15;
const MARGIN: u16 = 16;
const FONTS: &str = "ui-monospace,SFMono-Regular,Menlo,Consolas,'DejaVu Sans Mono',monospace";

const BACKGROUND: &str = "#16191f";
const FOREGROUND: &str = "#d8dce3";
const DIM: &str = "#8d95a3";

fn colour(style: Style) -> &'static str {
    match style.fg {
        Some(Color::Red) => "#f2777a",
        Some(Color::Green) => "#7fc98b",
        Some(Color::Yellow) => "#e6c07b",
        Some(Color::Cyan) => "#6cc7d8",
        _ if style.add_modifier.contains(Modifier::DIM) => DIM,
        _ => FOREGROUND,
    }
}

/// How many eighths of a cell a bar fills, from the bottom.
fn eighths(symbol: &str) -> Option<u16> {
    let symbol = symbol.chars().next()?;
    let eighths = u32::from(symbol).checked_sub(u32::from('▁'))? + 1;
    u16::try_from(eighths).ok().filter(|eighths| *eighths <= 8)
}

/// The picture.
pub fn picture(buf: &Buffer) -> String {
    let area = buf.area;
    let (width, height) = (area.width * CELL_WIDTH, area.height * CELL_HEIGHT);
    let (width, height) = (width + 2 * MARGIN, height + 2 * MARGIN);
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {width} {height}\" \
         width=\"{width}\" font-family=\"{FONTS}\" font-size=\"{FONT_SIZE}\">\n\
         <rect width=\"{width}\" height=\"{height}\" rx=\"10\" fill=\"{BACKGROUND}\"/>\n"
    );
    for y in area.top()..area.bottom() {
        let mut x = area.left();
        while x < area.right() {
            let style = buf[(x, y)].style();
            let end = (x..area.right()).find(|x| buf[(*x, y)].style() != style);
            let end = end.unwrap_or(area.right());
            let symbols: Vec<_> = (x..end).map(|x| buf[(x, y)].symbol()).collect();
            let left = MARGIN + (x - area.left()) * CELL_WIDTH;
            let top = MARGIN + (y - area.top()) * CELL_HEIGHT;
            draw(&mut svg, &symbols, style, left, top);
            x = end;
        }
    }
    svg + "</svg>\n"
}

/// Cells of one style that are beside each other.
fn draw(svg: &mut String, symbols: &[&str], style: Style, left: u16, top: u16) {
    let mut fill = colour(style);
    let x = |cells: usize| left + u16::try_from(cells).unwrap_or(0) * CELL_WIDTH;
    let mut path = String::new();
    for (at, symbol) in symbols.iter().enumerate() {
        if let Some(eighths) = eighths(symbol) {
            let (bottom, height) = (top + CELL_HEIGHT, eighths * CELL_HEIGHT / 8);
            // A little space between bars.
            let width = CELL_WIDTH - 1;
            let _ = write!(path, "M{} {bottom}h{width}v-{height}h-{width}z", x(at));
        }
    }
    if !path.is_empty() {
        let _ = writeln!(svg, "<path fill=\"{fill}\" d=\"{path}\"/>");
        return;
    }
    if style.add_modifier.contains(Modifier::REVERSED) {
        let width = x(symbols.len()) - left;
        let _ = writeln!(
            svg,
            "<rect x=\"{left}\" y=\"{top}\" width=\"{width}\" height=\"{CELL_HEIGHT}\" rx=\"3\" fill=\"{fill}\"/>"
        );
        fill = BACKGROUND;
    }
    let weight = match style.add_modifier.contains(Modifier::BOLD) {
        true => " font-weight=\"bold\"",
        false => "",
    };
    let mut at = 0;
    // Viewers merge several spaces into one, so each part between them becomes its own text
    // element.
    for text in symbols.concat().split("  ") {
        let cells = text.chars().count();
        let (begins, text) = (at + cells - text.trim_start().chars().count(), text.trim());
        at += cells + 2;
        if text.is_empty() {
            continue;
        }
        let width = x(text.chars().count()) - left;
        let text = text.replace('&', "&amp;").replace('<', "&lt;");
        let _ = writeln!(
            svg,
            "<text x=\"{}\" y=\"{}\" textLength=\"{width}\" lengthAdjust=\"spacingAndGlyphs\" fill=\"{fill}\"{weight}>{text}</text>",
            x(begins),
            top + BASELINE
        );
    }
}

#[cfg(test)]
mod tests {
    use ratatui::layout::Rect;

    use super::*;

    #[test]
    fn texts_are_where_their_cells_are() {
        let mut buf = Buffer::empty(Rect::new(0, 0, 20, 2));
        buf.set_string(1, 0, "a & b   <c>", Style::new());
        buf.set_string(0, 1, "▁█", Color::Green);
        let svg = picture(&buf);
        let text = |cell: u16, cells: u16, text: &str| {
            let (x, y) = (MARGIN + cell * CELL_WIDTH, MARGIN + BASELINE);
            let width = cells * CELL_WIDTH;
            let begins = format!("<text x=\"{x}\" y=\"{y}\" textLength=\"{width}\"");
            let found = svg.lines().find(|line| line.starts_with(&begins));
            assert!(
                found.is_some_and(|line| line.ends_with(&format!(">{text}</text>"))),
                "{text}: {svg}"
            );
        };
        text(1, 5, "a &amp; b");
        text(9, 3, "&lt;c>");
        assert_eq!(svg.matches("<text").count(), 2, "{svg}");
        assert!(svg.contains("v-2h") && svg.contains("v-20h"), "{svg}");
    }
}
