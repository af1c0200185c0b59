//! Terminal handling for `covey top`: the alternate screen and the quit keys.

use console::{Key, Term};
use covey_cli_core::escape;
use tokio::sync::oneshot;

/// Escape sequences that enter and leave the alternate screen.
const ENTER: &str = "\x1b[?1049h";
const LEAVE: &str = "\x1b[?1049l";

/// The alternate screen. Restores the terminal on drop.
pub(super) struct Screen {
    terminal: Term,
    closed: oneshot::Receiver<()>,
}

impl Screen {
    /// Enters the alternate screen.
    pub(super) fn open() -> Self {
        let terminal = Term::buffered_stdout();
        let _ = terminal.write_str(ENTER).and_then(|()| terminal.hide_cursor());
        let (close, closed) = oneshot::channel();
        // Use a plain thread, because runtime shutdown would wait for a blocking key read.
        std::thread::spawn(move || {
            let keys = Term::stdout();
            while let Ok(key) = keys.read_key_raw() {
                if matches!(key, Key::Char('q' | 'Q') | Key::Escape | Key::CtrlC) {
                    break;
                }
            }
            let _ = close.send(());
        });
        Self { terminal, closed }
    }

    /// Completes when the user quits.
    pub(super) async fn closed(&mut self) {
        // The thread also exits when input is closed.
        let _ = (&mut self.closed).await;
    }

    /// Replaces the screen contents, truncated to the terminal height.
    pub(super) fn show(&self, text: &str) {
        let (rows, _) = self.terminal.size();
        let text = escape::multiline(text);
        let lines = text.lines().take(usize::from(rows).saturating_sub(3));
        let shown = lines.collect::<Vec<_>>().join("\n");
        // Ignore errors: if the terminal is gone, the key reader ends the command.
        let _ = self.terminal.move_cursor_to(0, 0);
        let _ = self.terminal.clear_to_end_of_screen();
        let _ = self.terminal.write_str(&format!("{shown}\n\nq to quit"));
        let _ = self.terminal.flush();
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        let _ = self.terminal.show_cursor();
        let _ = self.terminal.write_str(LEAVE);
        let _ = self.terminal.flush();
    }
}
