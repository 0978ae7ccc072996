// Keeps unsaved input for this tab and this user. Logging out removes it, and so does the login of another user.

const PREFIX = "orchestr8.draft ";
const OWNER = "orchestr8.draftOwner";
const inMemory = new Map();

addEventListener("beforeunload", (event) => inMemory.size && event.preventDefault());

/** Returns the draft, or null. */
export function readDraft(key) {
  return inMemory.get(key) ?? JSON.parse(sessionStorage.getItem(PREFIX + key) ?? "null");
}

/**
 * Stores a draft, or removes it if it is null. Browsers may write sessionStorage to disk, so a secret draft stays in
 * memory, and the browser asks before a reload discards it.
 */
export function keepDraft(key, draft, { isSecret = false } = {}) {
  inMemory.delete(key);
  sessionStorage.removeItem(PREFIX + key);
  if (!draft) return;
  if (isSecret) return void inMemory.set(key, draft);
  try {
    sessionStorage.setItem(PREFIX + key, JSON.stringify(draft));
  } catch {
    inMemory.set(key, draft); // sessionStorage is full
  }
}

/** Removes everything that this tab has stored, unless it belongs to `user`. */
export function keepOnlyDraftsOf(user) {
  if (sessionStorage.getItem(OWNER) === user) return;
  inMemory.clear();
  sessionStorage.clear();
  sessionStorage.setItem(OWNER, user);
}
