<%@page session="false" contentType="text/plain"%><%
// With `count` it counts the requests of a session; the health check makes no session.
int count = 0;
if (request.getParameter("count") != null) {
    HttpSession session = request.getSession();
    Integer before = (Integer) session.getAttribute("count");
    count = before == null ? 1 : before + 1;
    session.setAttribute("count", count);
}
out.print(count + " " + System.getenv("HOSTNAME"));
%>
