/**
 * Templates that escape every value by construction.
 *
 * `html` takes markup from the source code only. Values never become markup: they are set as text, attributes,
 * properties or listeners of the parsed elements. Rendering again into the same place changes only what differs, so
 * focus, selection and scroll positions stay.
 *
 * In markup, a value may appear:
 *   - between tags: text, a template, a node, or an array of these; `null`, `undefined` and `false` show nothing;
 *   - in an attribute: `class="row ${kind}"`; a single `null`, `undefined` or `false` removes the attribute;
 *   - as a listener: `@click=${listener}`; as a property: `.value=${text}` (names in lower case).
 */

/** @typedef {{ strings: TemplateStringsArray, values: unknown[], key?: string }} Template */

/** Attributes that contain a URL. URLs that would run a script are dropped. */
const ADDRESSES = new Set(["href", "src", "action", "formaction"]);
const MARK = "\u2063";

/**
 * @param {TemplateStringsArray} strings
 * @param {...unknown} values
 * @returns {Template}
 */
export const html = (strings, ...values) => ({ strings, values });

/**
 * Ties the elements of a list item to a key instead of a position. Items with inputs or buttons need this, so that a tick
 * or the focus stays with its item when the list changes.
 * @param {string} key
 * @param {Template} template
 * @returns {Template}
 */
export const keyed = (key, template) => ({ ...template, key });

/** @param {unknown} value @returns {string | undefined} */
export const keyOfItem = (value) => (isTemplate(value) ? value.key : undefined);

/** @param {unknown} value @returns {value is Template} */
const isTemplate = (value) => typeof value === "object" && value !== null && "strings" in value && "values" in value;

/**
 * Where a value goes inside the parsed markup.
 * @typedef {{ path: number[], name: string | null, texts: string[], first: number }} Slot
 * @typedef {{ element: HTMLTemplateElement, slots: Slot[] }} Parsed
 */

/** @type {WeakMap<TemplateStringsArray, Parsed>} */
const known = new WeakMap();

/**
 * Parses the markup once for each place in the source code.
 * @param {TemplateStringsArray} strings
 * @returns {Parsed}
 */
function parse(strings) {
  const found = known.get(strings);
  if (found) return found;
  let markup = strings[0] ?? "";
  let inTag = endsInTag(markup, false);
  for (let at = 1; at < strings.length; at += 1) {
    markup += inTag ? `${MARK}${at - 1}${MARK}` : `<!--${MARK}${at - 1}${MARK}-->`;
    const next = strings[at] ?? "";
    markup += next;
    inTag = endsInTag(next, inTag);
  }
  const element = document.createElement("template");
  // eslint-disable-next-line no-restricted-properties -- the markup is ours: no value is part of it
  element.innerHTML = markup;
  /** @type {Slot[]} */
  const slots = [];
  collect(element.content, [], slots);
  const parsed = { element, slots };
  known.set(strings, parsed);
  return parsed;
}

/**
 * Whether a value that follows this text is inside a tag.
 * @param {string} text
 * @param {boolean} before
 */
function endsInTag(text, before) {
  const open = text.lastIndexOf("<");
  const close = text.lastIndexOf(">");
  return open === close ? before : open > close;
}

/**
 * @param {Node} parent
 * @param {number[]} path
 * @param {Slot[]} slots
 */
function collect(parent, path, slots) {
  parent.childNodes.forEach((node, at) => {
    const here = [...path, at];
    if (node instanceof Comment && node.data.startsWith(MARK)) {
      slots.push({ path: here, name: null, texts: [], first: Number(node.data.slice(1, -1)) });
      node.data = "";
    } else if (node instanceof Element) {
      for (const { name, value } of [...node.attributes]) {
        if (!value.includes(MARK)) continue;
        const parts = value.split(MARK);
        const texts = parts.filter((_, index) => index % 2 === 0);
        slots.push({ path: here, name, texts, first: Number(parts[1]) });
        node.removeAttribute(name);
      }
      collect(node, here, slots);
    }
  });
}

/** One value's place in a rendered template. */
class Part {
  /**
   * @param {Node} node
   * @param {Slot} slot
   */
  constructor(node, slot) {
    this.node = node;
    this.slot = slot;
    /** @type {unknown[]} */
    this.last = [];
    /** @type {Region | null} */
    this.region = slot.name === null ? new Region(node) : null;
  }

  /** @param {unknown[]} values */
  set(values) {
    const { first, texts, name } = this.slot;
    if (this.region) {
      this.region.show(values[first]);
      return;
    }
    const own = values.slice(first, first + texts.length - 1);
    if (own.length === this.last.length && own.every((value, at) => value === this.last[at])) {
      // Users can change these properties, so the current value may differ from the last one set.
      if (name !== ".value" && name !== ".checked" && name !== ".selected") return;
    }
    const before = this.last[0];
    this.last = own;
    setAttribute(/** @type {Element} */ (this.node), name ?? "", texts, own, before);
  }
}

/**
 * @param {Element} element
 * @param {string} name
 * @param {string[]} texts
 * @param {unknown[]} values
 * @param {unknown} before
 */
function setAttribute(element, name, texts, values, before) {
  const [only] = values;
  if (name.startsWith("@")) {
    const type = name.slice(1);
    if (typeof before === "function") element.removeEventListener(type, /** @type {EventListener} */ (before));
    if (typeof only === "function") element.addEventListener(type, /** @type {EventListener} */ (only));
    return;
  }
  if (name.startsWith(".")) {
    const target = /** @type {Record<string, unknown>} */ (/** @type {unknown} */ (element));
    if (target[name.slice(1)] !== only) target[name.slice(1)] = only;
    return;
  }
  const isWhole = texts.length === 2 && texts[0] === "" && texts[1] === "";
  if (isWhole && (only === null || only === undefined || only === false)) {
    element.removeAttribute(name);
    return;
  }
  const text = isWhole && only === true ? "" : texts.map((part, at) => part + text_of(values[at])).join("");
  if (ADDRESSES.has(name) && !isSafeAddress(text)) {
    element.removeAttribute(name);
    return;
  }
  element.setAttribute(name, text);
}

/** @param {unknown} value */
const text_of = (value) => (value === null || value === undefined || value === false ? "" : String(value));

/**
 * Whether this URL is safe to link to.
 * @param {string} address
 */
export function isSafeAddress(address) {
  try {
    return ["http:", "https:", "blob:"].includes(new URL(address, document.baseURI).protocol);
  } catch {
    return false;
  }
}

/** Everything between a value's marker and the nodes that it shows. */
class Region {
  /** @param {Node} marker the nodes are inserted before it */
  constructor(marker) {
    this.marker = marker;
    /** @type {string | number} in a list, the key of the item, or else its position */
    this.key = 0;
    /** @type {Instance | null} */
    this.instance = null;
    /** @type {Region[] | null} */
    this.list = null;
    /** @type {Node | null} */
    this.single = null;
  }

  /** @param {unknown} value */
  show(value) {
    if (Array.isArray(value)) this.showList(value);
    else if (isTemplate(value)) this.showTemplate(value);
    else if (value instanceof Node) this.showNode(value);
    else this.showText(text_of(value));
  }

  /** @param {unknown[]} values */
  showList(values) {
    if (!this.list) this.clear();
    const keys = values.map((value, at) => keyOfItem(value) ?? at);
    const places = new Map(keys.map((key, at) => [key, at]));
    /** @type {Region[]} */
    const list = new Array(values.length);
    for (const region of this.list ?? []) {
      const at = places.get(region.key);
      if (at !== undefined && !list[at]) {
        list[at] = region;
      } else {
        region.clear();
        region.marker.parentNode?.removeChild(region.marker);
      }
    }
    // From the end, so that each item goes before the next one. Items that are in place do not move, and keep the focus.
    let next = this.marker;
    for (let at = values.length - 1; at >= 0; at -= 1) {
      const region = (list[at] ??= new Region(document.createComment("")));
      region.key = keys[at] ?? at;
      if (region.marker.nextSibling !== next) region.moveBefore(next);
      next = region.first();
    }
    this.list = list;
    list.forEach((region, at) => region.show(values[at]));
  }

  /** The first of this region's nodes. The last one is its marker. @returns {Node} */
  first() {
    const [node] = this.instance?.nodes ?? [];
    const [part] = this.instance?.parts ?? [];
    const inner = part && part.node === node ? part.region : this.list?.[0];
    return inner?.first() ?? node ?? this.single ?? this.marker;
  }

  /** @param {Node} next */
  moveBefore(next) {
    /** @type {Node[]} */
    const nodes = [];
    for (let node = this.first(); node !== this.marker; node = node.nextSibling ?? this.marker) nodes.push(node);
    for (const node of [...nodes, this.marker]) next.parentNode?.insertBefore(node, next);
  }

  /** @param {Template} template */
  showTemplate(template) {
    if (this.instance?.strings !== template.strings) {
      this.clear();
      this.instance = new Instance(template.strings);
      this.instance.set(template.values);
      this.insert(this.instance.take());
      return;
    }
    this.instance.set(template.values);
  }

  /** @param {Node} node */
  showNode(node) {
    if (this.single === node) return;
    this.clear();
    this.single = node;
    this.insert(node);
  }

  /** @param {string} text */
  showText(text) {
    if (this.single instanceof Text && !this.instance && !this.list) {
      if (this.single.data !== text) this.single.data = text;
      return;
    }
    this.clear();
    if (text === "") return;
    this.single = document.createTextNode(text);
    this.insert(this.single);
  }

  clear() {
    this.list?.forEach((region) => {
      region.clear();
      region.marker.parentNode?.removeChild(region.marker);
    });
    this.instance?.nodes.forEach((node) => node.parentNode?.removeChild(node));
    this.instance?.parts.forEach((part) => part.region?.clear());
    this.single?.parentNode?.removeChild(this.single);
    this.list = this.instance = this.single = null;
  }

  /** @param {Node} node */
  insert(node) {
    this.marker.parentNode?.insertBefore(node, this.marker);
  }
}

/** A template's elements with the places of its values. */
class Instance {
  /** @param {TemplateStringsArray} strings */
  constructor(strings) {
    const { element, slots } = parse(strings);
    this.strings = strings;
    this.fragment = document.importNode(element.content, true);
    // Find all slots before filling any, because filling one shifts the nodes after it.
    const nodes = slots.map(({ path }) => {
      /** @type {Node} */
      let node = this.fragment;
      for (const at of path) node = /** @type {Node} */ (node.childNodes[at]);
      return node;
    });
    this.parts = slots.map((slot, at) => new Part(/** @type {Node} */ (nodes[at]), slot));
    this.nodes = [...this.fragment.childNodes];
  }

  /** @param {unknown[]} values */
  set(values) {
    for (const part of this.parts) part.set(values);
  }

  /** The fragment, once it is filled. */
  take() {
    return this.fragment;
  }
}

/** @type {WeakMap<Element, Region>} */
const roots = new WeakMap();

/**
 * Shows a template as the whole content of an element.
 * @param {unknown} value
 * @param {Element} into
 */
export function render(value, into) {
  let region = roots.get(into);
  if (!region) {
    into.replaceChildren();
    region = new Region(into.appendChild(document.createComment("")));
    roots.set(into, region);
  }
  region.show(value);
}
