//! The decoder of a rotary encoder's two contacts. A bounce is a step forth and a step back, so it cancels itself.

#[derive(Debug)]
pub struct Quadrature {
    levels: [bool; 2],
    steps: i8,
    steps_per_detent: i8,
}

impl Quadrature {
    /// `levels` are those of the contacts A and B at rest.
    pub fn new(levels: [bool; 2], steps_per_detent: i8) -> Self {
        Self { levels, steps: 0, steps_per_detent }
    }

    /// Returns 1 at a detent where A leads, -1 where B leads, and 0 between detents.
    pub fn handle_edge(&mut self, is_b: bool, level: bool) -> i8 {
        if std::mem::replace(&mut self.levels[usize::from(is_b)], level) == level {
            return 0;
        }
        let are_equal = self.levels[0] == self.levels[1];
        self.steps += if are_equal == is_b { 1 } else { -1 };
        if self.steps.abs() < self.steps_per_detent {
            return 0;
        }
        std::mem::take(&mut self.steps).signum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detents_count_and_bounces_do_not() {
        check("ABab", 4, 1);
        check("BAbaBAba", 4, -2);
        check("AaABbBaAabBb", 4, 1);
        check("ABba", 4, 0);
        check("AAAA", 4, 0);
        check("ABab", 1, 4);
    }

    /// A capital letter is a rising edge.
    fn check(edges: &str, steps_per_detent: i8, expected: i8) {
        let mut decoder = Quadrature::new([false; 2], steps_per_detent);
        let detents =
            edges.chars().map(|c| decoder.handle_edge("Bb".contains(c), c.is_uppercase()));
        assert_eq!(detents.sum::<i8>(), expected, "{edges}");
    }
}
