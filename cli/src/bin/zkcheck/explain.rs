//! `--explain`, `--reduce` and `--html`.

use clap::Args;
use gamekeeper_checker::explain::{self, Budget, Explanation};
use gamekeeper_checker::history::History;
use gamekeeper_checker::{Options, Verdict};
use std::fmt::Display;
use std::fs;
use std::path::{Path, PathBuf};

#[derive(Args, Debug)]
pub struct ExplainArguments {
    /// Explain a violation, with a reduced history that fails in the same way.
    #[arg(long)]
    pub explain: bool,
    /// Write the reduced history to this file: JSON lines for a native history, tab-separated lines
    /// for registers, and EDN for other third-party histories. Implies --explain; one input only.
    #[arg(long, value_name = "OUT")]
    pub reduce: Option<PathBuf>,
    /// Write an HTML page with a timeline around the violation. Implies --explain; one input only.
    #[arg(long, value_name = "OUT")]
    pub html: Option<PathBuf>,
    /// Check at most this many candidate histories during a reduction.
    #[arg(long, value_name = "N", default_value_t = Budget::default().checks)]
    pub checks: u32,
}

impl ExplainArguments {
    pub fn wanted(&self) -> bool {
        self.explain || self.reduce.is_some() || self.html.is_some()
    }

    /// Returns the flag that writes an output file, if any. Such a flag allows only one input.
    pub fn writes(&self) -> Option<&'static str> {
        let reduce = self.reduce.as_ref().map(|_| "--reduce");
        reduce.or(self.html.as_ref().map(|_| "--html"))
    }

    /// Explains a violation and writes the requested files.
    ///
    /// # Errors
    /// A file could not be written: one line that names it.
    pub fn apply(
        &self,
        name: &Path,
        history: &History,
        options: &Options,
        verdict: &Verdict,
    ) -> Result<Option<Explanation>, String> {
        let Verdict::Invalid(violation) = verdict else {
            return Ok(None);
        };
        let explanation = explain::explain(history, options, violation, self.budget());
        self.write(name, &explanation)?;
        Ok(Some(explanation))
    }

    /// Writes the requested files.
    ///
    /// # Errors
    /// A file could not be written: one line that names it.
    pub fn write(&self, name: &Path, explanation: &Explanation) -> Result<(), String> {
        if let (Some(file), Some(reduced)) = (&self.reduce, &explanation.reduced) {
            fs::write(file, &reduced.file).map_err(|error| named(file, &error))?;
        }
        if let Some(file) = &self.html {
            let page = explanation.page(&name.display().to_string());
            let page = page.map_err(|error| named(file, &error))?;
            fs::write(file, page).map_err(|error| named(file, &error))?;
        }
        Ok(())
    }

    /// Returns the budget for a reduction.
    pub fn budget(&self) -> Budget {
        Budget {
            checks: self.checks,
            ..Budget::default()
        }
    }
}

fn named(file: &Path, error: &dyn Display) -> String {
    format!("{}: {error}", file.display())
}
