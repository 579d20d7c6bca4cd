// All tests of what does not need a browser.
import "./before";
import "./when";
import "./query";
import "./rows";
import "./line";
import "./details";
import "./feed";
import "./complete";
import "./condition";
import "./dashboards";
import "./download";
import "./anchors";
import "./sites";
import "./summary";
import "./patterns";
import "./sorting";
import "./manual";
