//! Plots as SVG.

use std::fmt::Display;

use plotters::coord::ranged1d::{AsRangedCoord, ValueFormatter};
use plotters::prelude::*;

const SIZE: (u32, u32) = (760, 380);

/// Points of one line, with its name.
pub(super) type Line = (String, Vec<(f64, f64)>);

/// Lines in one plot.
pub(super) struct Plot<'a> {
    pub(super) title: &'a str,
    pub(super) x: Axis<'a>,
    pub(super) y: Axis<'a>,
    pub(super) lines: Vec<Line>,
}

/// An axis.
#[derive(Clone, Copy)]
pub(super) struct Axis<'a> {
    pub(super) title: &'a str,
    /// Each step is ten times the one before.
    pub(super) logarithmic: bool,
}

impl Plot<'_> {
    /// Draws it.
    ///
    /// # Errors
    /// What the library says; it has no reason to.
    pub(super) fn svg(&self) -> Result<String, String> {
        let bounds = |axis: Axis<'_>, at: fn(&(f64, f64)) -> f64| {
            let values = || self.lines.iter().flat_map(|(_, points)| points.iter().map(at));
            let least = if axis.logarithmic { f64::MIN_POSITIVE } else { f64::NEG_INFINITY };
            let low = values().filter(|value| *value > least).fold(f64::INFINITY, f64::min);
            let high = values().fold(f64::NEG_INFINITY, f64::max);
            match (low.is_finite() && high.is_finite(), axis.logarithmic) {
                (false, _) => 1.0..2.0,
                (true, true) => low / 1.1..high * 1.1,
                // These begin at zero: times, rates, parts of a whole.
                (true, false) => 0.0..(high * 1.05).max(f64::MIN_POSITIVE),
            }
        };
        let (x, y) = (bounds(self.x, |point| point.0), bounds(self.y, |point| point.1));
        match (self.x.logarithmic, self.y.logarithmic) {
            (true, true) => self.draw(x.log_scale(), y.log_scale()),
            (true, false) => self.draw(x.log_scale(), y),
            (false, true) => self.draw(x, y.log_scale()),
            (false, false) => self.draw(x, y),
        }
    }

    fn draw<X, Y>(&self, x: X, y: Y) -> Result<String, String>
    where
        X: AsRangedCoord<Value = f64>,
        Y: AsRangedCoord<Value = f64>,
        X::CoordDescType: ValueFormatter<f64>,
        Y::CoordDescType: ValueFormatter<f64>,
    {
        let mut svg = String::new();
        let area = SVGBackend::with_string(&mut svg, SIZE).into_drawing_area();
        let mut chart = ChartBuilder::on(&area)
            .caption(self.title, ("sans-serif", 17))
            .margin(12)
            .x_label_area_size(42)
            .y_label_area_size(70)
            .build_cartesian_2d(x, y)
            .map_err(told)?;
        let mesh = &mut chart.configure_mesh();
        mesh.x_desc(self.x.title).y_desc(self.y.title).light_line_style(WHITE).draw().map_err(told)?;
        for (number, (name, points)) in self.lines.iter().enumerate() {
            let style = Palette99::pick(number).stroke_width(2);
            let line = LineSeries::new(points.iter().copied(), style);
            let line = chart.draw_series(line).map_err(told)?;
            line.label(name).legend(move |(x, y)| PathElement::new([(x, y), (x + 16, y)], style));
        }
        let mut legend = chart.configure_series_labels();
        legend.background_style(WHITE.mix(0.8)).border_style(BLACK.mix(0.3)).draw().map_err(told)?;
        area.present().map_err(told)?;
        drop(chart);
        drop(area);
        Ok(svg)
    }
}

fn told(error: impl Display) -> String {
    format!("failed to draw the plot: {error}")
}
