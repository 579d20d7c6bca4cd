// What the tests look at.
export { brief, last, readMoment, readRange, zone } from "../src/when";
