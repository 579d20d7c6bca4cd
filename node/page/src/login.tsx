// The login form, shown when the node requires authentication.

import { Component, type JSX } from "preact";
import { logIn, Refused } from "./api";
import { page } from "./page";
import { hasLoginEnded, loadSession, logInWithProvider, session } from "./session";

interface State {
  error: string;
  isAsking: boolean;
}

export class Login extends Component<object, State> {
  override state: State = { error: "", isAsking: false };
  private input: HTMLInputElement | null = null;

  override componentDidMount(): void {
    this.input?.focus();
  }

  private readonly send = async (event: Event): Promise<void> => {
    event.preventDefault();
    const given = new FormData(event.currentTarget as HTMLFormElement);
    this.setState({ isAsking: true, error: "" });
    try {
      const isRemembered = await logIn(String(given.get("name")), String(given.get("password")));
      // The URL holds the whole state, so a reload loses nothing.
      if (isRemembered) location.reload();
      else await loadSession().then(() => page.start());
    } catch (error) {
      const isWrong = error instanceof Refused && error.status === 401;
      this.setState({ isAsking: false, error: isWrong ? "Invalid username or password." : error instanceof Error ? error.message : String(error) });
    }
  };

  override render(): JSX.Element {
    const { error, isAsking } = this.state;
    return (
      <form class="page login" onSubmit={(event) => void this.send(event)}>
        <h1>Log in to Grapevine</h1>
        {hasLoginEnded() && <p role="status">Your login has ended. Log in again to continue.</p>}
        {session.oidc && <button type="button" class="provider" onClick={logInWithProvider}>Log in with single sign-on</button>}
        <label>Username <input name="name" autocomplete="username" autocapitalize="off" spellcheck={false} required ref={(input) => void (this.input = input)} /></label>
        <label>Password <input name="password" type="password" autocomplete="current-password" /></label>
        {error && <p class="error" role="alert">{error}</p>}
        <button type="submit" disabled={isAsking}>Log in</button>
      </form>
    );
  }
}
