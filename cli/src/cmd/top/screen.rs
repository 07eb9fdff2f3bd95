//! The page on a terminal: drawn anew as things change, with the keys of `top` and `less`.

use std::{
    io::{self, Write as _},
    time::Duration,
};

use crossterm::{
    cursor::{Hide, MoveTo, Show},
    event::{self, Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers},
    execute, queue,
    style::{Attribute, Color, Print, ResetColor, SetAttribute, SetForegroundColor},
    terminal::{self, Clear, ClearType, EnterAlternateScreen, LeaveAlternateScreen},
};
use model::request::{Reply, Request, Response};
use tokio::sync::mpsc;

use super::{
    Seen,
    page::{self, Line, Look},
};
use crate::{
    client::Client,
    exit::{Code, Failure},
};

/// No key is obeyed for longer.
const PATIENCE: Duration = Duration::from_secs(5);
const HELP: &str = "q quit   ↑↓ choose   enter why   / search   esc back";

/// The terminal is as it was when this is dropped.
struct Screen;

impl Screen {
    fn open() -> io::Result<Self> {
        terminal::enable_raw_mode()?;
        let screen = Self;
        execute!(io::stdout(), EnterAlternateScreen, Hide)?;
        Ok(screen)
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        let _ = execute!(io::stdout(), LeaveAlternateScreen, Show);
        let _ = terminal::disable_raw_mode();
    }
}

/// What the reader has done so far.
#[derive(Debug, Default)]
struct View {
    /// Columns of the terminal.
    width: usize,
    seen: Option<Seen>,
    /// Why there is nothing newer.
    problem: Option<String>,
    filter: String,
    /// The filter is being typed.
    types: bool,
    /// Which of the lines that are about something.
    chosen: usize,
    /// The first line on the screen.
    top: usize,
    /// What was asked about, and the answer.
    why: Option<(String, Vec<String>)>,
    /// The first line of that answer on the screen.
    scrolled: usize,
}

/// What a key asks for beyond the screen.
#[derive(Debug, PartialEq, Eq)]
enum Wish {
    Nothing,
    Quit,
    Why(String),
}

/// Shows the page, asked for anew `every` so long, until somebody quits.
///
/// # Errors
/// The first answer is a refusal, or the terminal cannot be drawn on.
pub async fn show(client: Client, every: Duration) -> Result<Code, Failure> {
    // A refusal is for the shell's own screen.
    let mut view = View { seen: Some(Seen::ask(&client).await?), ..View::default() };
    let broken = |error: io::Error| Failure::error(format!("the terminal: {error}"));
    let _screen = Screen::open().map_err(broken)?;
    let mut keys = keys();
    let next = async || {
        tokio::time::sleep(every).await;
        Seen::ask(&client).await
    };
    let mut asking = Box::pin(next());
    // The terminal is to be left as it was found.
    let mut interrupted = std::pin::pin!(crate::terminal::interrupted());
    loop {
        draw(&mut view).map_err(broken)?;
        tokio::select! {
            answer = &mut asking => {
                match answer {
                    Ok(seen) => (view.seen, view.problem) = (Some(seen), None),
                    Err(failure) => view.problem = Some(failure.to_string()),
                }
                asking = Box::pin(next());
            }
            () = &mut interrupted => return Ok(Code::INTERRUPTED),
            event = keys.recv() => match event {
                Some(Event::Key(key)) => match view.press(key) {
                    Wish::Nothing => {}
                    Wish::Quit => return Ok(Code::DONE),
                    Wish::Why(name) => view.why = Some((name.clone(), why(&client, &name).await)),
                },
                Some(_) => {}
                None => return Ok(Code::DONE),
            },
        }
    }
}

async fn why(client: &Client, name: &str) -> Vec<String> {
    let asked = client.call(Request::Explain(name.to_owned()));
    match tokio::time::timeout(PATIENCE, asked).await {
        Ok(Ok(Reply { response: Response::Explanation(sentences), .. })) => {
            sentences.iter().map(ToString::to_string).collect()
        }
        Ok(Ok(_)) => Vec::new(),
        Ok(Err(failure)) => vec![failure.to_string()],
        Err(_) => vec!["no manager answers".to_owned()],
    }
}

/// Keys and changes of size. The thread that reads them ends with the program.
fn keys() -> mpsc::Receiver<Event> {
    let (sender, keys) = mpsc::channel(16);
    std::thread::spawn(move || {
        while let Ok(event) = event::read() {
            if sender.blocking_send(event).is_err() {
                break;
            }
        }
    });
    keys
}

impl View {
    fn press(&mut self, KeyEvent { code, modifiers, kind, .. }: KeyEvent) -> Wish {
        if kind == KeyEventKind::Release {
            return Wish::Nothing;
        }
        let place = if self.why.is_some() { &mut self.scrolled } else { &mut self.chosen };
        match code {
            KeyCode::Char('c') if modifiers.contains(KeyModifiers::CONTROL) => return Wish::Quit,
            KeyCode::Esc if self.why.is_some() => self.why = None,
            KeyCode::Esc => (self.types, self.filter) = (false, String::new()),
            KeyCode::Enter if self.types => self.types = false,
            KeyCode::Backspace if self.types => drop(self.filter.pop()),
            KeyCode::Char(letter) if self.types => self.filter.push(letter),
            KeyCode::Char('q') if self.why.is_some() => self.why = None,
            KeyCode::Char('q') => return Wish::Quit,
            KeyCode::Char('/') => (self.types, self.why) = (true, None),
            KeyCode::Down | KeyCode::Char('j') => *place = place.saturating_add(1),
            KeyCode::Up | KeyCode::Char('k') => *place = place.saturating_sub(1),
            KeyCode::PageDown => *place = place.saturating_add(10),
            KeyCode::PageUp => *place = place.saturating_sub(10),
            KeyCode::Home | KeyCode::Char('g') => *place = 0,
            KeyCode::End | KeyCode::Char('G') => *place = usize::MAX,
            KeyCode::Enter => {
                self.scrolled = 0;
                let chosen = self.lines().into_iter().filter_map(|line| line.about).nth(self.chosen);
                return chosen.map_or(Wish::Nothing, Wish::Why);
            }
            _ => {}
        }
        Wish::Nothing
    }

    fn lines(&self) -> Vec<Line> {
        if let Some((name, sentences)) = &self.why {
            let line = |text: String, look| Line { text, look, about: None };
            let rows = sentences.iter().flat_map(|text| wrapped(text, self.width));
            let sentences = rows.map(|text| line(text, Look::Plain));
            return std::iter::once(line(format!("why {name}"), Look::Title)).chain(sentences).collect();
        }
        self.seen.as_ref().map(|seen| page::lines(seen, &self.filter)).unwrap_or_default()
    }

    /// The lines that fit, and which of them is chosen; what is chosen stays on the screen.
    fn visible(&mut self, height: usize) -> (Vec<Line>, Option<usize>) {
        let lines = self.lines();
        if self.why.is_some() {
            self.scrolled = self.scrolled.min(lines.len().saturating_sub(height));
            return (lines.into_iter().skip(self.scrolled).take(height).collect(), None);
        }
        let places: Vec<usize> = (0..lines.len()).filter(|place| lines[*place].about.is_some()).collect();
        self.chosen = self.chosen.min(places.len().saturating_sub(1));
        let chosen = places.get(self.chosen).copied();
        // The first one has the headings above it.
        let wanted = if self.chosen == 0 { 0 } else { chosen.unwrap_or_default() };
        self.top = self.top.min(wanted).max((wanted + 1).saturating_sub(height));
        let top = self.top;
        let shown = lines.into_iter().skip(top).take(height).collect();
        (shown, chosen.and_then(|place| place.checked_sub(top)))
    }
}

fn draw(view: &mut View) -> io::Result<()> {
    let (width, height) = terminal::size()?;
    let rows = usize::from(height).saturating_sub(1);
    view.width = width.into();
    let (lines, chosen) = view.visible(rows);
    let mut out = io::stdout().lock();
    for row in 0..rows {
        queue!(out, MoveTo(0, u16::try_from(row).unwrap_or(u16::MAX)), Clear(ClearType::CurrentLine))?;
        let Some(line) = lines.get(row) else { continue };
        let color = match line.look {
            Look::Plain | Look::Title => Color::Reset,
            Look::Quiet => Color::DarkGrey,
            Look::Bad => Color::Red,
            Look::Warn => Color::Yellow,
        };
        queue!(out, SetForegroundColor(color))?;
        if line.look == Look::Title {
            queue!(out, SetAttribute(Attribute::Bold))?;
        }
        if chosen == Some(row) {
            queue!(out, SetAttribute(Attribute::Reverse))?;
        }
        queue!(out, Print(cut(&line.text, width)), SetAttribute(Attribute::Reset), ResetColor)?;
    }
    let foot = match (&view.problem, view.types) {
        (_, true) => format!("/{}", view.filter),
        (Some(problem), _) => format!("what you see is old: {problem}"),
        (None, false) if view.filter.is_empty() => HELP.to_owned(),
        (None, false) => format!("{HELP}   only \"{}\"", view.filter),
    };
    queue!(out, MoveTo(0, height.saturating_sub(1)), Clear(ClearType::CurrentLine))?;
    let color = if view.problem.is_some() { Color::Red } else { Color::DarkGrey };
    queue!(out, SetForegroundColor(color), Print(cut(&foot, width)), ResetColor)?;
    out.flush()
}

/// A sentence in rows of at most `width` characters; later ones are indented.
fn wrapped(text: &str, width: usize) -> Vec<String> {
    let mut rows = vec![String::new()];
    let letters: Vec<char> = text.chars().collect();
    let words = letters.split_inclusive(|letter| *letter == ' ');
    for word in words.flat_map(|word| word.chunks(width.max(20) - 2)) {
        match rows.last_mut().filter(|row| row.chars().count() + word.len() <= width.max(20)) {
            Some(row) => row.extend(word),
            None => rows.push("  ".chars().chain(word.iter().copied()).collect()),
        }
    }
    rows
}

fn cut(text: &str, width: u16) -> String {
    model::printable::on_one_line(text).chars().take(width.into()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_shown_whole() {
        let rows = wrapped("its readiness probe says: http://ispyb.example.org/status", 20);
        assert_eq!(rows, ["its readiness probe ", "  says: ", "  http://ispyb.examp", "  le.org/status"]);
    }

    fn press(view: &mut View, code: KeyCode) -> Wish {
        view.press(KeyEvent::new(code, KeyModifiers::NONE))
    }

    #[test]
    fn keys_search_choose_and_quit() {
        let mut view = View { seen: Some(page::tests::seen()), ..View::default() };
        assert_eq!(press(&mut view, KeyCode::Char('j')), Wish::Nothing);
        assert_eq!(press(&mut view, KeyCode::Enter), Wish::Why("elog".into()), "after the problem");
        for letter in "/synq".chars() {
            assert_eq!(press(&mut view, KeyCode::Char(letter)), Wish::Nothing, "q is a letter here");
        }
        press(&mut view, KeyCode::Backspace);
        press(&mut view, KeyCode::Enter);
        assert!(view.lines().iter().all(|line| line.about.as_deref().is_none_or(|about| about == "sync")));
        press(&mut view, KeyCode::Esc);
        assert!(view.filter.is_empty());
        assert_eq!(press(&mut view, KeyCode::Char('q')), Wish::Quit);
    }

    #[test]
    fn a_long_answer_scrolls_and_leaves_the_choice_as_it_was() {
        let why = Some(("web".to_owned(), ["one", "two", "three"].map(String::from).into()));
        let mut view = View { seen: Some(page::tests::seen()), chosen: 1, why, ..View::default() };
        press(&mut view, KeyCode::End);
        assert_eq!(view.visible(2).0[1].text, "three");
        assert_eq!(view.chosen, 1);
    }

    #[test]
    fn what_is_chosen_stays_on_the_screen() {
        let mut view = View { seen: Some(page::tests::seen()), chosen: usize::MAX, ..View::default() };
        let (lines, chosen) = view.visible(3);
        assert_eq!((lines.len(), chosen), (3, Some(2)));
        view.chosen = 0;
        assert_eq!(view.visible(3).0[0].text, "sync: it fails", "the first choice shows the top");
    }
}
